//! Rates, as the API shows them.

use api::v1;
use reputation::guard::Share;

/// The figures that `share` prints. A report can be about mail that is no longer counted, but no rate is above 100 %.
pub(crate) fn to_wire(share: Share) -> v1::Share {
    v1::Share { part: share.events, whole: share.messages.max(share.events) }
}
