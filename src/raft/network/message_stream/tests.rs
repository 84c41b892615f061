//! Tests the sending and the answering side of a message stream between nodes, connected without a network.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::*;

/// A request that has arrived at the other node.
struct Arrived {
    payload: Vec<u8>,
    answer: oneshot::Sender<Result<Reply, Status>>,
}

impl Arrived {
    /// Answers with the payload of the request.
    fn echo(self) {
        let reply = Reply { payload: self.payload, ..Reply::default() };
        self.answer.send(Ok(reply)).expect("the caller waits");
    }
}

fn message(payload: &[u8]) -> Envelope {
    Envelope { payload: payload.to_vec(), ..Envelope::default() }
}

fn accept(stream: &MessageStream, payload: &[u8]) -> PendingReply {
    stream.send(message(payload)).expect("the stream takes requests")
}

/// The other node's answers to the requests in `queue`, which a test gives through the second value.
async fn serve(
    queue: RequestQueue,
    stop: CancellationToken,
) -> (impl Stream<Item = Result<StreamReply, Status>> + Send, mpsc::UnboundedReceiver<Arrived>) {
    let (arrive, arrived) = mpsc::unbounded_channel();
    let answer = move |envelope: Envelope| {
        let (answer, answered) = oneshot::channel();
        arrive.send(Arrived { payload: envelope.payload, answer }).expect("the test listens");
        async move { answered.await.expect("the test answers") }.boxed()
    };
    let mut requests = queue.map(Ok);
    let first = requests.next().await.expect("a request").expect("no error");
    (replies(first, requests, stop, answer).expect("it begins well"), arrived)
}

/// An open stream with its first request, whose reply is the second value.
async fn open(
    stop: CancellationToken,
) -> (MessageStream, PendingReply, mpsc::UnboundedReceiver<Arrived>, tokio::task::JoinHandle<()>) {
    let (stream, queue) = MessageStream::new("a:1".to_owned());
    let first = accept(&stream, b"1");
    let (replies, arrived) = serve(queue, stop).await;
    let receiving = tokio::spawn(stream.receive(replies, CancellationToken::new()));
    (stream, first, arrived, receiving)
}

async fn payload(reply: PendingReply) -> Vec<u8> {
    reply.await.expect("a reply").payload
}

#[tokio::test]
async fn replies_come_in_any_order_and_each_reaches_its_caller() {
    let (stream, first, mut arrived, receiving) = open(CancellationToken::new()).await;
    let second = accept(&stream, b"2");
    let one = arrived.recv().await.unwrap();
    let two = arrived.recv().await.unwrap();
    two.echo();
    assert_eq!(payload(second).await, b"2");
    let refused = accept(&stream, b"3");
    let three = arrived.recv().await.unwrap();
    three.answer.send(Err(Status::failed_precondition("no"))).unwrap();
    let expected = CallError::Refused { address: "a:1".to_owned(), reason: "no".to_owned() };
    assert_eq!(refused.await, Err(expected));
    // The connection of renewed certificates replaces this one: what is under way still gets its reply.
    drop(stream);
    one.echo();
    assert_eq!(payload(first).await, b"1");
    receiving.await.expect("the stream has ended");
}

#[tokio::test]
async fn dropping_a_request_cancels_its_work_on_the_other_node() {
    let (stream, first, mut arrived, _receiving) = open(CancellationToken::new()).await;
    let mut one = arrived.recv().await.unwrap();
    drop(first);
    one.answer.closed().await;
    assert_eq!(stream.0.state.lock().pending.len(), 0);
    let next = accept(&stream, b"2");
    arrived.recv().await.unwrap().echo();
    assert_eq!(payload(next).await, b"2");
}

#[tokio::test]
async fn a_queued_request_is_never_sent_after_its_caller_gave_up() {
    let (stream, mut queue) = MessageStream::new("a:1".to_owned());
    let first = accept(&stream, b"1");
    let second = accept(&stream, b"2");
    let third = accept(&stream, b"3");
    assert_eq!(queue.next().await.map(|request| request.number), Some(1));
    drop(second);
    drop(first);
    let sent = [queue.next().await.unwrap(), queue.next().await.unwrap()];
    assert_eq!(
        sent,
        [StreamRequest { number: 3, message: Some(message(b"3")) }, StreamRequest { number: 1, message: None },]
    );
    assert!(queue.next().now_or_never().is_none());
    drop((stream, third));
}

#[tokio::test]
async fn a_broken_stream_reports_sent_requests_as_lost_and_queued_ones_as_not_sent() {
    for ends in ["broken", "ended", "given up"] {
        let (stream, mut queue) = MessageStream::new("a:1".to_owned());
        let handed_over = accept(&stream, b"1");
        let queued = accept(&stream, b"2");
        assert!(queue.next().await.is_some());
        let abandoned = CancellationToken::new();
        let replies = match ends {
            "broken" => stream::iter([Err(Status::invalid_argument("cut"))]).boxed(),
            "ended" => stream::empty().boxed(),
            _ => stream::pending().boxed(),
        };
        let receiving = tokio::spawn(stream.receive(replies, abandoned.clone()));
        if ends == "given up" {
            abandoned.cancel();
        }
        receiving.await.unwrap();
        assert!(matches!(handed_over.await, Err(CallError::Lost { .. })), "{ends}");
        assert!(matches!(queued.await, Err(CallError::NotSent { .. })), "{ends}");
        assert!(stream.is_closed() && stream.send(message(b"3")).is_err(), "{ends}");
        assert!(queue.next().await.is_none(), "{ends}: the connection learns that nothing follows");
    }
}

#[tokio::test]
async fn a_stopping_node_answers_begun_requests_and_begins_no_others() {
    let stop = CancellationToken::new();
    let (stream, first, mut arrived, receiving) = open(stop.clone()).await;
    let second = accept(&stream, b"2");
    let begun = [arrived.recv().await.unwrap(), arrived.recv().await.unwrap()];
    stop.cancel();
    while !stream.is_closed() {
        tokio::task::yield_now().await;
    }
    assert!(stream.send(message(b"3")).is_err());
    begun.into_iter().for_each(Arrived::echo);
    assert_eq!((payload(first).await, payload(second).await), (b"1".to_vec(), b"2".to_vec()));
    receiving.await.expect("it ends with the last reply");
}

#[tokio::test]
async fn requests_that_a_stopping_node_did_not_begin_count_as_not_sent() {
    let (stream, mut queue) = MessageStream::new("a:1".to_owned());
    let begun = accept(&stream, b"1");
    let ignored = accept(&stream, b"2");
    assert!(queue.next().await.is_some() && queue.next().await.is_some(), "both were handed over");
    let (reply_with, replies) = mpsc::channel(2);
    tokio::spawn(stream.receive(ReceiverStream::new(replies), CancellationToken::new()));
    reply_with
        .send(Ok(StreamReply { number: 1, content: Some(Content::Stopping(true)), keeps_order: false }))
        .await
        .unwrap();
    assert!(matches!(ignored.await, Err(CallError::NotSent { .. })));
    reply_with.send(Ok(reply(1, Ok(Reply::default())))).await.unwrap();
    assert_eq!(begun.await, Ok(Reply::default()));
}

#[tokio::test]
async fn a_stopping_node_ignores_requests_but_not_that_a_caller_gives_up() {
    let (arrive, requests) = mpsc::channel(4);
    let stop = CancellationToken::new();
    let (begin, mut begun) = mpsc::unbounded_channel();
    let answer = move |envelope: Envelope| {
        begin.send(envelope.payload).unwrap();
        std::future::pending().boxed()
    };
    let first = StreamRequest { number: 1, message: Some(message(b"1")) };
    let mut replies = pin!(replies(first, ReceiverStream::new(requests), stop.clone(), answer).unwrap());
    stop.cancel();
    let told = replies.next().await.unwrap().unwrap();
    assert_eq!(told, StreamReply { number: 1, content: Some(Content::Stopping(true)), keeps_order: false });
    arrive.send(Ok(StreamRequest { number: 2, message: Some(message(b"2")) })).await.unwrap();
    arrive.send(Ok(StreamRequest { number: 1, message: None })).await.unwrap();
    let end = tokio::time::timeout(Duration::from_secs(10), replies.next()).await;
    assert!(end.expect("nothing is left to wait for").is_none());
    assert_eq!((begun.recv().await, begun.try_recv().is_err()), (Some(b"1".to_vec()), true));
}

#[tokio::test]
async fn requests_in_flight_are_limited_on_both_sides() {
    let (stream, _queue) = MessageStream::new("a:1".to_owned());
    let mut pending: Vec<PendingReply> = (0..REQUESTS_IN_FLIGHT).map(|_| accept(&stream, b"")).collect();
    assert!(stream.send(message(b"")).is_err() && !stream.is_closed());
    pending.pop();
    pending.push(accept(&stream, b""));

    let request = |number| StreamRequest { number, message: Some(message(b"")) };
    let requests = stream::iter((2..=REQUESTS_IN_FLIGHT as u64 + 1).map(move |number| Ok(request(number))));
    let mut replies =
        pin!(replies(request(1), requests, CancellationToken::new(), |_| std::future::pending().boxed()).unwrap());
    let refused = replies.next().await.unwrap().unwrap();
    let Some(Content::Failure(failure)) = refused.content else { panic!("{refused:?}") };
    assert_eq!((refused.number, failure.code), (REQUESTS_IN_FLIGHT as u64 + 1, Code::FailedPrecondition as i32));
    assert!(replies.next().now_or_never().is_none(), "all others are being worked on");
}

#[tokio::test]
async fn a_stream_that_has_ended_sends_nothing() {
    let (stream, queue) = MessageStream::new("a:1".to_owned());
    assert!(!stream.is_closed());
    drop(queue);
    assert!(stream.is_closed());
    assert!(matches!(stream.enqueue(message(b"1")).await, Err(CallError::NotSent { .. })));
}

#[tokio::test]
async fn a_number_that_does_not_rise_ends_the_stream() {
    let request = |number| StreamRequest { number, message: Some(message(b"")) };
    let never = |_| std::future::pending().boxed();
    for second in [0, 1, 2] {
        let requests = stream::iter([Ok(request(second))]);
        let mut replies = pin!(replies(request(2), requests, CancellationToken::new(), never).unwrap());
        let ended = replies.next().await.unwrap().unwrap_err();
        assert_eq!(ended.code(), Code::InvalidArgument, "{second}");
        assert!(replies.next().await.is_none());
    }
    assert!(replies(request(0), stream::empty(), CancellationToken::new(), never).is_err());
}
