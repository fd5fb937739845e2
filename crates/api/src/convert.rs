//! Small values: classes, times, replies, bounce classes, status codes.

use model::{BounceClass, Class, ObeyedSuppressions, Reply, Timestamp};
use tonic::Code;
use tonic::codegen::http::StatusCode;

use crate::v1;

/// Converts a class from the wire. Unspecified means transactional. `None`: the number is not known.
pub fn class_from_wire(number: i32) -> Option<Class> {
    match v1::Class::try_from(number).ok()? {
        v1::Class::Unspecified | v1::Class::Transactional => Some(Class::Transactional),
        v1::Class::Bulk => Some(Class::Bulk),
    }
}

/// Like [`class_from_wire`], but `None` also if it is unspecified.
pub fn named_class(number: i32) -> Option<Class> {
    class_from_wire(number).filter(|_| number != i32::from(v1::Class::Unspecified))
}

/// Converts the suppressions that a message obeys from the wire.
pub fn obeyed_from_wire(wire: Option<v1::ObeyedSuppressions>) -> ObeyedSuppressions {
    let v1::ObeyedSuppressions { complaints, unsubscribes } = wire.unwrap_or_default();
    ObeyedSuppressions { complaints, unsubscribes }
}

/// Converts the suppressions that a message obeys to the wire. `None` if there are none.
pub fn obeyed_to_wire(obeyed: ObeyedSuppressions) -> Option<v1::ObeyedSuppressions> {
    let ObeyedSuppressions { complaints, unsubscribes } = obeyed;
    (complaints || unsubscribes).then_some(v1::ObeyedSuppressions { complaints, unsubscribes })
}

/// Converts a class to the wire.
pub fn class_to_wire(class: Class) -> v1::Class {
    match class {
        Class::Transactional => v1::Class::Transactional,
        Class::Bulk => v1::Class::Bulk,
    }
}

/// Converts a time to the wire.
pub fn timestamp_to_wire(time: Timestamp) -> prost_types::Timestamp {
    prost_types::Timestamp { seconds: time.as_second(), nanos: time.subsec_nanosecond() }
}

/// Converts a time from the wire. `None`: it is out of range.
pub fn timestamp_from_wire(time: &prost_types::Timestamp) -> Option<Timestamp> {
    Timestamp::new(time.seconds, time.nanos).ok()
}

/// Converts a reply to the wire.
pub fn reply_to_wire(reply: &Reply) -> v1::Reply {
    v1::Reply {
        code: u32::from(reply.code()),
        enhanced_code: reply.enhanced().map(|code| code.to_string()).unwrap_or_default(),
        text: reply.text().to_owned(),
    }
}

/// Converts a reply from the wire. `None` if its code is out of range.
pub fn reply_from_wire(reply: &v1::Reply) -> Option<Reply> {
    let code = u16::try_from(reply.code).ok()?;
    Some(Reply::new(code, reply.enhanced_code.parse().ok(), &reply.text))
}

/// The HTTP status of an error. Only errors that a retry can fix become 408, 429 or 5xx, because
/// HTTP clients retry those by themselves.
pub fn http_status(code: Code, reason: &str) -> StatusCode {
    if matches!(reason, "CALL_TOO_LARGE" | "MESSAGE_TOO_LARGE" | "MESSAGE_OVER_QUOTA") {
        return StatusCode::PAYLOAD_TOO_LARGE;
    }
    match code {
        Code::InvalidArgument | Code::Cancelled => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::DeadlineExceeded => StatusCode::REQUEST_TIMEOUT,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::OutOfRange => StatusCode::GONE,
        Code::FailedPrecondition => StatusCode::UNPROCESSABLE_ENTITY,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => {
            StatusCode::INTERNAL_SERVER_ERROR
        }
    }
}

/// Both directions of the bounce classes from one table, so that they cannot drift apart.
macro_rules! bounce_classes {
    ($($name:ident),* $(,)?) => {
        /// Converts a bounce class to the wire.
        pub fn bounce_class_to_wire(class: BounceClass) -> v1::BounceClass {
            match class {
                $(BounceClass::$name => v1::BounceClass::$name,)*
            }
        }

        pub(crate) fn bounce_class_from_wire(number: i32) -> Option<BounceClass> {
            match v1::BounceClass::try_from(number).ok()? {
                v1::BounceClass::Unspecified => None,
                $(v1::BounceClass::$name => Some(BounceClass::$name),)*
            }
        }
    };
}

bounce_classes!(
    InvalidRecipient,
    InactiveMailbox,
    BadDomain,
    MailboxFull,
    AuthFailure,
    Reputation,
    RateLimited,
    Greylisted,
    Content,
    MessageTooLarge,
    Policy,
    Dns,
    Connect,
    Tls,
    Protocol,
    Timeout,
    RemoteSystem,
    Undetermined,
);
