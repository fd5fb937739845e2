//! Open and click tracking.
