//! Parses a block of header fields.

/// The header fields of a message, as they were sent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Headers(String);

impl Headers {
    /// The fields that `block` begins with.
    pub(crate) fn new(block: &str) -> Self {
        Self(block.to_owned())
    }

    /// The value of the first field called `name`, unfolded, without encoded words resolved.
    pub fn get(&self, name: &str) -> Option<String> {
        self.all(name).next()
    }

    /// The values of all fields called `name`, unfolded.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = String> + 'a {
        let fields = fields(&self.0);
        fields.filter(move |(field, _)| field.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// The fields as they were sent, in CRLF lines.
    pub fn to_crlf(&self) -> String {
        let lines = self.0.trim_start().lines();
        let lines = lines.take_while(|line| !line.trim().is_empty());
        lines.map(|line| format!("{line}\r\n")).collect()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        fields(&self.0).next().is_none()
    }
}

/// The fields of a block: "Name: value", continued on lines that begin with a blank.
pub(crate) fn fields(block: &str) -> impl Iterator<Item = (&str, String)> {
    let mut lines = block.lines().peekable();
    std::iter::from_fn(move || {
        loop {
            let Some((name, first)) = field(lines.next()?) else {
                continue;
            };
            let mut value = first.trim().to_owned();
            while let Some(more) = lines.next_if(|line| line.starts_with([' ', '\t'])) {
                value.push(' ');
                value.push_str(more.trim());
            }
            return Some((name, value));
        }
    })
}

/// The name and the value of a line that begins a field (RFC 5322 section 2.2).
pub(crate) fn field(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once(':')?;
    let name = name.trim_end();
    let is_name = !name.is_empty() && name.bytes().all(|c| c.is_ascii_graphic());
    is_name.then_some((name, value))
}
