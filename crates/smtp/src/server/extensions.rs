//! The service extensions that a session offers.

/// A service extension (RFC 5321 section 2.2). STARTTLS is not in this list: it is offered if there is a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extension {
    /// RFC 2920.
    Pipelining,
    /// RFC 1870.
    Size,
    /// RFC 6152.
    EightBitMime,
    /// RFC 6531.
    SmtpUtf8,
    /// RFC 2034.
    EnhancedStatusCodes,
    /// RFC 3030, without BINARYMIME.
    Chunking,
    /// RFC 3461.
    Dsn,
    /// RFC 8689; shown only once the session is encrypted.
    RequireTls,
    /// RFC 4954, by PLAIN and LOGIN; shown only once the session is encrypted.
    Auth,
}

impl Extension {
    const ALL: [Self; 9] = [
        Self::Pipelining,
        Self::Size,
        Self::EightBitMime,
        Self::SmtpUtf8,
        Self::EnhancedStatusCodes,
        Self::Chunking,
        Self::Dsn,
        Self::RequireTls,
        Self::Auth,
    ];

    /// The keyword that EHLO shows.
    pub fn keyword(self) -> &'static str {
        match self {
            Self::Pipelining => "PIPELINING",
            Self::Size => "SIZE",
            Self::EightBitMime => "8BITMIME",
            Self::SmtpUtf8 => "SMTPUTF8",
            Self::EnhancedStatusCodes => "ENHANCEDSTATUSCODES",
            Self::Chunking => "CHUNKING",
            Self::Dsn => "DSN",
            Self::RequireTls => "REQUIRETLS",
            Self::Auth => "AUTH PLAIN LOGIN",
        }
    }
}

/// A set of extensions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extensions(u16);

impl Extensions {
    /// The extensions after HELO: none.
    pub const NONE: Self = Self(0);

    /// Every extension that a session can offer by itself: all but AUTH.
    pub fn all() -> Self {
        let all: Self = Extension::ALL.into_iter().collect();
        all.without(Extension::Auth)
    }

    /// Whether `extension` is in the set.
    pub fn offer(self, extension: Extension) -> bool {
        self.0 & bit(extension) != 0
    }

    /// The set with `extension`.
    #[must_use]
    pub fn with(self, extension: Extension) -> Self {
        Self(self.0 | bit(extension))
    }

    /// The set without `extension`.
    #[must_use]
    pub fn without(self, extension: Extension) -> Self {
        Self(self.0 & !bit(extension))
    }

    /// The extensions in the set, in the order of the reply to EHLO.
    pub fn iter(self) -> impl Iterator<Item = Extension> {
        Extension::ALL.into_iter().filter(move |extension| self.offer(*extension))
    }
}

impl FromIterator<Extension> for Extensions {
    fn from_iter<I: IntoIterator<Item = Extension>>(extensions: I) -> Self {
        Self(extensions.into_iter().map(bit).fold(0, |set, bit| set | bit))
    }
}

fn bit(extension: Extension) -> u16 {
    1 << extension as u16
}
