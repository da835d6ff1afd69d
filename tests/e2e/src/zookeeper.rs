//! ZooKeeper's protocol byte by byte, for requests that no client library sends, and for load.
//! It shares no code with the gateway, so that a mistake there is not repeated here.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

use crate::PATIENCE;

// Operations.
pub const CREATE: i32 = 1;
pub const DELETE: i32 = 2;
pub const EXISTS: i32 = 3;
pub const GET_DATA: i32 = 4;
pub const SET_DATA: i32 = 5;
pub const GET_ACL: i32 = 6;
pub const SET_ACL: i32 = 7;
pub const GET_CHILDREN: i32 = 8;
pub const SYNC: i32 = 9;
pub const PING: i32 = 11;
pub const GET_CHILDREN_2: i32 = 12;
pub const CHECK: i32 = 13;
pub const MULTI: i32 = 14;
pub const CREATE_2: i32 = 15;
pub const CHECK_WATCHES: i32 = 17;
pub const REMOVE_WATCHES: i32 = 18;
pub const CREATE_CONTAINER: i32 = 19;
pub const CREATE_TTL: i32 = 21;
pub const MULTI_READ: i32 = 22;
pub const AUTH: i32 = 100;
pub const SET_WATCHES: i32 = 101;
pub const SASL: i32 = 102;
pub const GET_EPHEMERALS: i32 = 103;
pub const COUNT_BELOW: i32 = 104;
pub const SET_WATCHES_2: i32 = 105;
pub const ADD_WATCH: i32 = 106;
pub const WHO_AM_I: i32 = 107;
pub const CLOSE: i32 = -11;

// Ids in place of that of a request.
pub const EVENT_ID: i32 = -1;
pub const PING_ID: i32 = -2;
pub const AUTH_ID: i32 = -4;

// Errors.
pub const CONNECTION_LOSS: i32 = -4;
pub const MARSHALLING: i32 = -5;
pub const UNIMPLEMENTED: i32 = -6;
pub const BAD_ARGUMENTS: i32 = -8;
pub const NO_NODE: i32 = -101;
pub const NO_AUTH: i32 = -102;
pub const BAD_VERSION: i32 = -103;
pub const EPHEMERAL_PARENT: i32 = -108;
pub const NODE_EXISTS: i32 = -110;
pub const NOT_EMPTY: i32 = -111;
pub const BAD_ACL: i32 = -114;
pub const AUTH_FAILED: i32 = -115;
pub const NOT_READ_ONLY: i32 = -119;
pub const NO_WATCHER: i32 = -121;
pub const SASL_REQUIRED: i32 = -124;

/// The body of a request or a reply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Body(pub Vec<u8>);

pub fn body() -> Body {
    Body::default()
}

impl Body {
    pub fn bytes(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    pub fn int(self, number: i32) -> Self {
        self.bytes(&number.to_be_bytes())
    }

    pub fn long(self, number: i64) -> Self {
        self.bytes(&number.to_be_bytes())
    }

    pub fn flag(self, flag: bool) -> Self {
        self.bytes(&[flag.into()])
    }

    pub fn text(self, text: impl AsRef<[u8]>) -> Self {
        self.int(text.as_ref().len() as i32).bytes(text.as_ref())
    }

    /// Adds the length of a frame, and its content, without copying that.
    pub fn frame(self, content: impl FnOnce(Self) -> Self) -> Self {
        let start = self.0.len() + 4;
        let mut all = content(self.int(0));
        let length = (all.0.len() - start) as i32;
        all.0[start - 4..start].copy_from_slice(&length.to_be_bytes());
        all
    }

    /// Adds an access control list that permits everything to one identity.
    pub fn acl(self, scheme: &str, id: &str) -> Self {
        self.int(1).int(31).text(scheme).text(id)
    }

    /// Adds an empty node that is open to all.
    pub fn node(self, path: &str, flags: i32) -> Self {
        self.node_with(path, b"", flags)
    }

    /// Adds a node with a value that is open to all.
    pub fn node_with(self, path: &str, value: &[u8], flags: i32) -> Self {
        let node = self.text(path).text(value);
        node.acl("world", "anyone").int(flags)
    }

    /// Adds the header of an operation in a `multi`, or of its result.
    pub fn part(self, operation: i32) -> Self {
        self.int(operation).flag(false).int(0)
    }

    /// Adds the result of a failed operation in a `multi`.
    pub fn failed(self, error: i32) -> Self {
        self.int(-1).flag(false).int(error).int(error)
    }

    /// Ends a `multi`.
    pub fn end(self) -> Self {
        self.int(-1).flag(true).int(-1)
    }

    /// Returns the version in a body that is a stat.
    pub fn version(&self) -> i32 {
        i32::from_be_bytes(at(&self.0, 32))
    }
}

/// The first frame in either direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    /// Only from the client.
    pub last_seen: i64,
    pub timeout_ms: i32,
    pub session: i64,
    pub password: [u8; 16],
    pub read_only: Option<bool>,
}

impl Hello {
    /// Returns the frame of a client, with its length.
    pub fn to_frame(self) -> Body {
        body().frame(|frame| {
            let frame = frame.int(0).long(self.last_seen).int(self.timeout_ms);
            let frame = frame.long(self.session).text(self.password);
            self.read_only.into_iter().fold(frame, Body::flag)
        })
    }

    /// Reads the frame of a server, without its length.
    pub fn from_answer(answer: &[u8]) -> Self {
        Self {
            last_seen: 0,
            timeout_ms: i32::from_be_bytes(at(answer, 4)),
            session: i64::from_be_bytes(at(answer, 8)),
            password: at(answer, 20),
            read_only: answer.get(36).map(|flag| *flag == 1),
        }
    }
}

/// Requests a new session.
pub const NEW: Hello = Hello {
    last_seen: 0,
    timeout_ms: 40_000,
    session: 0,
    password: [0; 16],
    read_only: None,
};

pub struct Connection<S = TcpStream> {
    stream: S,
    /// The answer of the server.
    pub hello: Hello,
    /// The zxid of the last reply.
    pub zxid: i64,
}

pub fn dial(address: &str) -> TcpStream {
    let socket = TcpStream::connect(address).expect("a server that listens");
    socket.set_read_timeout(Some(PATIENCE)).expect("a socket");
    socket
}

/// Opens a new session.
pub fn session(address: &str) -> Connection {
    Connection::open(dial(address), NEW).expect("a session")
}

/// Returns the answer to a command with four letters.
pub fn command(address: &str, word: &str) -> String {
    let mut socket = dial(address);
    socket.write_all(word.as_bytes()).expect("a connection");
    std::io::read_to_string(socket).expect("an answer")
}

fn at<const N: usize>(frame: &[u8], offset: usize) -> [u8; N] {
    *frame[offset..].first_chunk().expect("a longer frame")
}

impl<S: Read + Write> Connection<S> {
    /// Returns `None` if the server closes the connection without an answer.
    pub fn open(stream: S, hello: Hello) -> Option<Self> {
        let mut connection = Self {
            stream,
            hello,
            zxid: 0,
        };
        connection.write(&hello.to_frame());
        connection.hello = Hello::from_answer(&connection.receive()?);
        Some(connection)
    }

    /// Sends a request, and returns the body of the reply or its error.
    pub fn ask(&mut self, operation: i32, request: Body) -> Result<Body, i32> {
        self.send(operation, request);
        self.reply()
    }

    /// Returns the body of the next reply, or its error.
    pub fn reply(&mut self) -> Result<Body, i32> {
        let reply = self.receive().expect("an open connection");
        self.zxid = i64::from_be_bytes(at(&reply, 4));
        match i32::from_be_bytes(at(&reply, 12)) {
            0 => Ok(body().bytes(&reply[16..])),
            error => Err(error),
        }
    }

    pub fn send(&mut self, operation: i32, request: Body) {
        self.send_with_id(1, operation, &request);
    }

    pub fn send_with_id(&mut self, id: i32, operation: i32, request: &Body) {
        self.write(&body().frame(|frame| frame.int(id).int(operation).bytes(&request.0)));
    }

    /// Returns the next frame, or `None` if the connection is closed.
    pub fn receive(&mut self) -> Option<Vec<u8>> {
        let mut length = [0; 4];
        if let Err(error) = self.stream.read_exact(&mut length) {
            assert_ne!(error.kind(), ErrorKind::WouldBlock, "the server is silent");
            return None;
        }
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut frame).expect("a whole frame");
        Some(frame)
    }

    fn write(&mut self, frame: &Body) {
        // The next read reports a closed connection.
        let _ = self.stream.write_all(&frame.0);
    }
}
