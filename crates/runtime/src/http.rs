//! A port that answers short questions over HTTP: those of people, of probes, and of the readers of mail.
//!
//! A connection costs memory and a file before anybody knows what it is for. So it is good for one question, it has little time for that, and
//! there are only so many: a new one takes the place of the oldest, so that callers who say nothing keep nobody out.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::{Body, Incoming};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;

use crate::{Shutdown, Tasks};

/// How long a caller may take to ask; and as long again to read the answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// The pause after a connection could not be accepted.
const PAUSE: Duration = Duration::from_secs(1);
/// Octets of a question, without its body.
const QUESTION: usize = 16 << 10;

/// Gives every question at `listener` to `answer`, without its body, until `tasks` are told to end. Serves `most` callers at a time.
pub async fn serve_http<Answer, Answering, Content>(
    listener: TcpListener,
    most: usize,
    tasks: Tasks,
    answer: Answer,
) where
    Answer: Fn(Parts) -> Answering + Clone + Send + Sync + 'static,
    Answering: Future<Output = Response<Content>> + Send + 'static,
    Content: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let mut callers: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = tasks.shutdown().requested() => return,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::debug!(%error, "connection not accepted");
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        callers.retain(|caller| !caller.is_finished());
        if callers.len() >= most
            && let Some(oldest) = callers.pop_front()
        {
            oldest.abort();
        }
        let answering = answer_one(stream, answer.clone(), tasks.shutdown().clone());
        callers.push_back(tasks.spawn("http call", answering).abort_handle());
    }
}

/// Answers one question and hangs up; at `shutdown` also on a caller that has not asked yet.
async fn answer_one<Answer, Answering, Content>(
    stream: TcpStream,
    answer: Answer,
    shutdown: Shutdown,
) where
    Answer: Fn(Parts) -> Answering + Clone + Send + Sync + 'static,
    Answering: Future<Output = Response<Content>> + Send + 'static,
    Content: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let has_asked = Arc::new(AtomicBool::new(false));
    let asked = Arc::clone(&has_asked);
    let service = service_fn(move |request: Request<Incoming>| {
        asked.store(true, Ordering::Relaxed);
        let answer = answer.clone();
        async move {
            let (question, mut body) = request.into_parts();
            // Some clients take a connection for broken that ends before they have sent all.
            while let Some(Ok(_)) = body.frame().await {}
            Ok::<_, Infallible>(answer(question).await)
        }
    });
    let serving = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(PATIENCE)
        .max_buf_size(QUESTION)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    let unasked = async {
        shutdown.requested().await;
        if has_asked.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        // A caller that hangs up, or reads nothing, has no answer.
        _ = tokio::time::timeout(2 * PATIENCE, serving) => {}
        () = unasked => {}
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use http_body_util::Full;
    use hyper::body::Bytes;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::Shutdown;

    #[tokio::test]
    async fn idle_connections_do_not_block_other_clients() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let tasks = Tasks::new(Shutdown::default());
        let answer = |question: Parts| {
            let path = Bytes::copy_from_slice(question.uri.path().as_bytes());
            ready(Response::new(Full::new(path)))
        };
        tasks.spawn("serve", serve_http(listener, 2, tasks.clone(), answer));
        let mut silent = Vec::new();
        for _ in 0..20 {
            silent.push(TcpStream::connect(address).await.unwrap());
        }
        let mut caller = TcpStream::connect(address).await.unwrap();
        let question = b"POST /there HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\n\r\nbody";
        caller.write_all(question).await.unwrap();
        let mut answered = String::new();
        caller.read_to_string(&mut answered).await.unwrap();
        assert!(answered.ends_with("/there"), "{answered}");
        let mut oldest = silent.remove(0);
        assert_eq!(oldest.read(&mut [0]).await.unwrap_or_default(), 0);
        tasks.shutdown().request();
    }
}
