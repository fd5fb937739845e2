//! Icons: strokes on a grid of 16 by 16.

use super::Html;

/// The data of an SVG path.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Icon(&'static str);

#[rustfmt::skip]
impl Icon {
    pub(crate) const ALERT: Self = Self("M8 2 14.5 13.5h-13ZM8 6.5v3M8 11.5v.01");
    pub(crate) const BAN: Self = Self("M14 8A6 6 0 1 1 2 8a6 6 0 0 1 12 0ZM3.8 3.8l8.4 8.4");
    pub(crate) const CAMPAIGN: Self = Self("M2 6v4h3l8 3V3L5 6ZM5 6v4l1 4h2l-.8-3.1M13 6.5a1.5 1.5 0 0 1 0 3");
    pub(crate) const CHART: Self = Self("M3 13.5v-4M6.3 13.5v-8M9.7 13.5v-6M13 13.5v-11");
    pub(crate) const CHECK: Self = Self("m3 8.5 3.2 3.2L13 4.5");
    pub(crate) const CLOCK: Self = Self("M14 8A6 6 0 1 1 2 8a6 6 0 0 1 12 0ZM8 4.7V8l2.3 1.4");
    pub(crate) const COPY: Self = Self("M7 5.5h5A1.5 1.5 0 0 1 13.5 7v5a1.5 1.5 0 0 1-1.5 1.5H7A1.5 1.5 0 0 1 5.5 12V7A1.5 1.5 0 0 1 7 5.5ZM2.5 10V4A1.5 1.5 0 0 1 4 2.5h6");
    pub(crate) const GAUGE: Self = Self("M3.2 13a6.3 6.3 0 1 1 9.6 0M8 9.5l2.8-3.3");
    pub(crate) const GLOBE: Self = Self("M14 8A6 6 0 1 1 2 8a6 6 0 0 1 12 0ZM2 8h12M8 2c-3.3 3.3-3.3 8.7 0 12 3.3-3.3 3.3-8.7 0-12Z");
    pub(crate) const HOME: Self = Self("M2.5 2.5H7v6H2.5ZM9.5 2.5h4v3h-4ZM9.5 8h4v5.5h-4ZM2.5 11H7v2.5H2.5Z");
    pub(crate) const INFO: Self = Self("M14 8A6 6 0 1 1 2 8a6 6 0 0 1 12 0ZM8 7.5V11M8 5v.01");
    pub(crate) const KEY: Self = Self("M8 11a3 3 0 1 1-6 0 3 3 0 0 1 6 0ZM7.2 8.8 13.5 2.5M11.5 4.5l2 2M9.5 6.5 11 8");
    pub(crate) const LIST: Self = Self("M4.5 2h7A1.5 1.5 0 0 1 13 3.5v9a1.5 1.5 0 0 1-1.5 1.5h-7A1.5 1.5 0 0 1 3 12.5v-9A1.5 1.5 0 0 1 4.5 2ZM5.7 5.3h4.6M5.7 8h4.6M5.7 10.7h2.5");
    pub(crate) const MAIL: Self = Self("M3.5 3h9A1.5 1.5 0 0 1 14 4.5v7a1.5 1.5 0 0 1-1.5 1.5h-9A1.5 1.5 0 0 1 2 11.5v-7A1.5 1.5 0 0 1 3.5 3ZM2.3 5 8 8.8 13.7 5");
    pub(crate) const PEOPLE: Self = Self("M8.5 5a2.5 2.5 0 1 1-5 0 2.5 2.5 0 0 1 5 0ZM1.5 13.5c0-5 9-5 9 0M11 2.8a2.4 2.4 0 0 1 0 4.4M12.3 10c1.4.6 2.2 1.7 2.2 3.5");
    pub(crate) const PULSE: Self = Self("M1.5 8h2.7L6 3l4 10 1.8-5h2.7");
    pub(crate) const SEARCH: Self = Self("M11.5 7a4.5 4.5 0 1 1-9 0 4.5 4.5 0 0 1 9 0ZM10.3 10.3l3.2 3.2");
    pub(crate) const SERVER: Self = Self("M3 2.5h10a1 1 0 0 1 1 1v2.3a1 1 0 0 1-1 1H3a1 1 0 0 1-1-1V3.5a1 1 0 0 1 1-1ZM3 9.2h10a1 1 0 0 1 1 1v2.3a1 1 0 0 1-1 1H3a1 1 0 0 1-1-1v-2.3a1 1 0 0 1 1-1ZM4.6 4.65h.01M4.6 11.35h.01");
    pub(crate) const SHIELD: Self = Self("M8 1.8 13 3.6V8c0 3-2.2 5-5 6.2C5.2 13 3 11 3 8V3.6ZM5.9 8l1.5 1.5 2.8-3");
    pub(crate) const SLIDERS: Self = Self("M2 4.7h6.5M12 4.7h2M2 11.3h2M7.5 11.3H14M12 4.7a1.75 1.75 0 1 1-3.5 0 1.75 1.75 0 0 1 3.5 0ZM7.5 11.3a1.75 1.75 0 1 1-3.5 0 1.75 1.75 0 0 1 3.5 0Z");
    pub(crate) const WEBHOOK: Self = Self("M9 1.8 3 9h4.5L7 14.2 13 7H8.5Z");
}

impl From<Icon> for Html {
    fn from(icon: Icon) -> Self {
        html!(
            r#"<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><path d="{}"/></svg>"#,
            icon.0
        )
    }
}
