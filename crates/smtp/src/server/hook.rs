//! Lets a handler take over the connection. Only the simulator does this, to behave like a faulty server.

use std::time::Duration;

use super::session::Stop;

/// A point of the dialogue at which a handler may take over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Stage {
    /// In place of the greeting.
    Greeting,
    /// In answer to EHLO or HELO.
    Hello,
    /// In answer to STARTTLS.
    StartTls,
    /// In place of the TLS handshake, after the reply to STARTTLS.
    Handshake,
    /// In answer to MAIL.
    Mail,
    /// In answer to RCPT.
    Rcpt,
    /// In answer to DATA. BDAT has no such answer.
    Data,
    /// While content comes in, by DATA or BDAT.
    Content,
    /// In answer to the final dot, or to the last chunk.
    EndOfData,
    /// In answer to RSET.
    Rset,
    /// In answer to QUIT.
    Quit,
}

/// The reply that the peer gets after a hook has run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HookResult {
    /// The session's own reply.
    Unchanged,
    /// Another reply, which begins with this digit. `None` if it is not a valid reply.
    Replaced(Option<u8>),
}

/// A connection that a handler has taken over.
pub trait Link: Send {
    /// Takes back the reply that is about to be sent.
    fn take_reply(&mut self) -> Vec<u8>;

    /// Buffers raw bytes, to be sent with the session's next reply.
    fn say(&mut self, octets: &[u8]);

    /// Sends the buffered output.
    fn flush(&mut self) -> impl Future<Output = Result<(), Stop>> + Send;

    /// Flushes, then waits for `delay` or until the session starts to drain.
    fn wait(&mut self, delay: Duration) -> impl Future<Output = Result<(), Stop>> + Send;

    /// Waits for input and discards at most `max` bytes of it. Returns their number.
    fn discard_input(&mut self, max: usize) -> impl Future<Output = Result<usize, Stop>> + Send;

    /// Waits for input, and leaves it for the session to read.
    fn listen(&mut self) -> impl Future<Output = Result<(), Stop>> + Send;

    /// Hangs until the peer gives up or the session drains.
    fn wait_for_close(&mut self) -> impl Future<Output = Stop> + Send;

    /// Stops reading, so that the peer's TCP window closes, until the session drains.
    fn ignore(&mut self) -> impl Future<Output = Stop> + Send;

    /// Whether the session is draining.
    fn is_ending(&self) -> bool;
}
