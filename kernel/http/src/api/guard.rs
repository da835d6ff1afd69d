//! The checks before a route: the web site, the cluster, the credential, the rate and the body, in this
//! order. So the server reads no body for a stranger.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use folkmoot_io::urgency::Urgency;
use folkmoot_proto::access::{BearerToken, Team};
use folkmoot_proto::limits::FRAME_BYTES_MAX;
use folkmoot_proto::{ClusterId, ErrorKind};
use folkmoot_server::{BeyondShare, Login, NotAdmitted, PoolPermit, Presented};
use futures_util::StreamExt as _;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use super::caller::{Caller, Callers};
use super::error::ApiError;
use super::fields::RAW;
use super::sessions::SYNC;
use super::subtree::READ;
use super::teams::{BODIES_BYTES_MAX, Pools};
use crate::lock;
use crate::serve::Peer;
use crate::unsent::keep_until_sent;

/// The size of a request's body: the largest transaction, in hexadecimal digits.
const BODY_BYTES_MAX: usize = 2 * FRAME_BYTES_MAX;
/// The time in which a body must arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of a caller's requests that wait for their responses.
const REQUESTS_MAX: usize = 4096;

/// The pause before a refusal. A client that repeats its request at once would otherwise keep a
/// processor busy.
const REFUSAL_PAUSE: Duration = Duration::from_millis(100);

/// The longest delay of a sync beyond its caller's rate. Each event ends a sync, and a refusal would cost the client
/// its lease. With a delay, it gets several events at once. Clients with short timeouts would give up during a longer one.
const SYNC_DELAY_MAX: Duration = Duration::from_millis(100);

/// The limits of a caller.
pub(super) struct Rate {
    per_second: NonZeroU32,
    /// The time until which the admitted requests would last at that rate.
    busy_until: Mutex<Instant>,
    requests: Semaphore,
    bodies: Semaphore,
}

impl Rate {
    pub(super) fn new(per_second: NonZeroU32) -> Self {
        Self {
            per_second,
            busy_until: Mutex::new(Instant::now()),
            requests: Semaphore::new(REQUESTS_MAX),
            bodies: Semaphore::new(BODIES_BYTES_MAX / 4),
        }
    }

    /// Admits a request, with a burst of one second. Returns the time for which it must wait.
    fn admit(
        &self,
        now: Instant,
        delay_max: Duration,
    ) -> Result<(SemaphorePermit<'_>, Duration), ApiError> {
        let (second, rate) = (Duration::from_secs(1), self.per_second);
        let mut busy_until = lock(&self.busy_until);
        let next = now.max(*busy_until) + second / rate.get();
        let delay = next.saturating_duration_since(now + second);
        if delay > delay_max {
            return Err(too_many(format!(
                "this credential sends more than {rate} requests per second from this address: \
                 send fewer, or raise http.requests_per_second_max"
            )));
        }
        *busy_until = next;
        let permit = self.requests.try_acquire().map_err(|_| {
            too_many(format!(
                "this credential has {REQUESTS_MAX} open requests from this address: wait for \
                 their responses"
            ))
        })?;
        Ok((permit, delay))
    }
}

fn too_many(message: String) -> ApiError {
    ApiError::new(ErrorKind::TooManyRequests, message)
}

/// Returns the refusal of a client whose team has its share of the connections.
pub(super) fn too_many_connections(refusal: BeyondShare) -> ApiError {
    ApiError::new(ErrorKind::TooManyConnections, refusal)
}

/// Returns whether a request keeps a session alive or closes it. A team at its share can do both.
fn is_vital(parts: &Parts) -> bool {
    matches!(
        parts.uri.path(),
        SYNC | "/v1/session/heartbeat" | "/v1/session"
    )
}

/// Runs a route if the request passes all checks.
pub(super) async fn admit(
    State(callers): State<Arc<Callers>>,
    request: Request,
    route: Next,
) -> Result<Response, ApiError> {
    let (mut parts, body) = request.into_parts();
    let caller = check_site(&parts)
        .and_then(|()| check_cluster(&parts, callers.entrance.cluster()))
        .and_then(|()| authenticate(&callers, &parts));
    let caller = match caller {
        Ok(caller) => caller,
        Err(refusal) => {
            // A stranger's head can be large.
            drop(parts);
            return pause_if_refused(Err(refusal)).await;
        }
    };
    let rate = caller.rate(parts.uri.path());
    let is_sync = parts.uri.path() == SYNC;
    let now = Instant::now();
    let delay_max = if is_sync {
        SYNC_DELAY_MAX
    } else {
        Duration::ZERO
    };
    let (_request, delay) = pause_if_refused(rate.admit(now, delay_max)).await?;
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    let team = caller.team();
    let is_read = parts.method == Method::GET || parts.uri.path() == READ;
    let pools = match team {
        Some(_) if is_sync => &callers.sync_pools,
        Some(_) if is_vital(&parts) => &callers.vital_pools,
        _ => &callers.pools,
    };
    let place = match &team {
        Some(team) => Some(pause_if_refused(pools.begin(team).await.map_err(Into::into)).await?),
        None => None,
    };
    let (body, _bytes) = read_body(&parts, body, &rate.bodies, pools, team.as_ref()).await?;
    parts.extensions.insert(caller.clone());
    // A write can have taken effect, and the relay reports the denial of a client's own session.
    let can_abandon = is_read && !parts.uri.path().starts_with("/v1/session/");
    let mut response = tokio::select! {
        biased;
        refusal = caller.until_refused(), if can_abandon => return Err(not_admitted(refusal)),
        response = route.run(Request::from_parts(parts, body.into())) => response,
    };
    if response.body().size_hint().exact().is_none() {
        // A stream of events needs the caller's session for as long as it lasts.
        response = keep_until_sent(response, caller.clone()).await;
    }
    match team.zip(place) {
        Some((team, place)) => Ok(pools.end(&team, place, is_read, response).await?),
        None => Ok(response),
    }
}

async fn pause_if_refused<T>(checked: Result<T, ApiError>) -> Result<T, ApiError> {
    if checked.is_err() {
        tokio::time::sleep(REFUSAL_PAUSE).await;
    }
    checked
}

/// Keeps responses out of caches and other web sites, unless the route has decided otherwise.
pub(super) async fn protect(mut response: Response) -> Response {
    for (name, value) in [
        ("cache-control", "no-store"),
        (
            "content-security-policy",
            "default-src 'none'; frame-ancestors 'none'",
        ),
        ("cross-origin-resource-policy", "same-origin"),
        ("x-content-type-options", "nosniff"),
    ] {
        let header = response.headers_mut().entry(name);
        header.or_insert(HeaderValue::from_static(value));
    }
    response
}

fn text<'a>(parts: &'a Parts, name: &str) -> Option<&'a str> {
    let value = parts.headers.get(name)?;
    Some(value.to_str().unwrap_or_default())
}

/// Returns the host and the port that the client has addressed.
fn authority(parts: &Parts) -> &str {
    let of_http2 = parts.uri.authority().map(Authority::as_str);
    of_http2.or(text(parts, "host")).unwrap_or_default()
}

/// Refuses a request that a page of another site has caused. The browser would add its certificate
/// to it, or send it from a machine that `http.anonymous` trusts.
fn check_site(parts: &Parts) -> Result<(), ApiError> {
    // A proxy can change `Host`, but not `Sec-Fetch-Site`. Browsers send that only to secure origins.
    let is_own = match (text(parts, "sec-fetch-site"), text(parts, "origin")) {
        (Some(site), _) => ["same-origin", "none"].contains(&site),
        (None, Some(origin)) => {
            origin.split_once("://").map(|(_, own)| own) == Some(authority(parts))
        }
        (None, None) => true,
    };
    let message = "pages of other web sites may not use this API: open the dashboard instead";
    match is_own {
        true => Ok(()),
        false => Err(ApiError::new(ErrorKind::OtherSite, message)),
    }
}

/// Refuses a request for another cluster, one of whose servers has had this address. The client then tries
/// its other servers. It would give up if its credential were refused, or its session were unknown.
fn check_cluster(parts: &Parts, own: ClusterId) -> Result<(), ApiError> {
    let Some(expected) = text(parts, "folkmoot-cluster") else {
        return Ok(());
    };
    match expected.parse::<ClusterId>() {
        Ok(expected) if expected == own => Ok(()),
        Ok(expected) => Err(ApiError::new(
            ErrorKind::NoServerReachable,
            format!("this server does not belong to the cluster {expected}: try another server"),
        )),
        Err(_) => Err(ApiError::bad_request(
            "the header Folkmoot-Cluster has no id of a cluster: send `cluster` of /v1/whoami",
        )),
    }
}

/// Refuses a name that another site can have pointed at this server, so that its pages count as the
/// same origin (DNS rebinding).
fn check_host(parts: &Parts, hosts: &[String]) -> Result<(), ApiError> {
    let authority = authority(parts).parse::<Authority>().ok();
    let host = authority.as_ref().map_or("", Authority::host);
    let mut names = hosts.iter().map(String::as_str).chain(["localhost"]);
    if host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || names.any(|name| name.eq_ignore_ascii_case(host))
    {
        return Ok(());
    }
    Err(unauthenticated(format!(
        "requests for the host \"{host:.100}\" need a token: send one, or add the name to http.hosts"
    )))
}

fn unauthenticated(message: impl std::fmt::Display) -> ApiError {
    ApiError::new(ErrorKind::Unauthenticated, message)
}

pub(super) fn not_admitted(refusal: NotAdmitted) -> ApiError {
    match refusal.is_certain {
        true => unauthenticated(refusal),
        false => refusal.into(),
    }
}

fn authenticate(callers: &Callers, parts: &Parts) -> Result<Caller, ApiError> {
    let Some(peer) = parts.extensions.get::<Peer>() else {
        panic!("the listener adds the peer to each request");
    };
    let token = text(parts, "authorization").map(bearer).transpose();
    let token = token.inspect_err(|_| {
        let reason = "the header Authorization has no well-formed token";
        (callers.entrance).audit_login(Login::Token, peer.address, &reason);
    })?;
    let proof = match (&token, &peer.certificate, &callers.section.anonymous) {
        (Some(token), _, _) => Presented::Token(token),
        (None, Some(certificate), _) => Presented::Certificate(certificate),
        (None, None, Some(identity)) => {
            check_host(parts, &callers.section.hosts)?;
            Presented::Nothing(identity)
        }
        (None, None, None) => {
            return Err(unauthenticated(
                "the request has no credential: send a token of `folkmoot auth token` as \
                 `Authorization: Bearer TOKEN`, or use a client certificate",
            ));
        }
    };
    let from = peer.address;
    // A client can replace a token with its next request, but a certificate only on a new connection.
    let is_certificate = matches!(proof, Presented::Certificate(_));
    let admitted = callers.entrance.admit(proof, from).map_err(|refusal| {
        tracing::warn!(%from, "refused an HTTP request: {refusal}");
        if is_certificate {
            peer.refuse();
        }
        not_admitted(refusal)
    })?;
    if let Some(expiry) = admitted.expires().filter(|_| is_certificate) {
        peer.close_at(expiry);
    }
    match is_vital(parts) {
        // Beyond the share, a new connection ends after the response.
        true => _ = peer.admit(admitted.team(), Urgency::Resuming),
        false => peer
            .admit(admitted.team(), Urgency::New)
            .map_err(too_many_connections)?,
    }
    peer.identify(&admitted.credential().identity);
    Ok(callers.get_or_add(admitted, from))
}

fn bearer(authorization: &str) -> Result<BearerToken, ApiError> {
    match authorization.split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => {
            let token = token.parse();
            token.map_err(|reason| unauthenticated(format!("invalid token: {reason}")))
        }
        _ => Err(unauthenticated(
            "the token is missing, or has an unknown scheme of authorization: send `Authorization: Bearer TOKEN`",
        )),
    }
}

/// Reads a body, and charges each byte that has arrived to the caller and to its team.
async fn read_body<'a>(
    parts: &Parts,
    body: Body,
    own: &'a Semaphore,
    pools: &Pools,
    team: Option<&Team>,
) -> Result<(Vec<u8>, (SemaphorePermit<'a>, PoolPermit)), ApiError> {
    let too_large = || {
        let message = format!("the body has more than {BODY_BYTES_MAX} bytes: send less at once");
        ApiError::new(ErrorKind::TooLarge, message)
    };
    if body.size_hint().lower() > BODY_BYTES_MAX as u64 {
        return Err(too_large());
    }
    let read = async {
        let full = || too_many("too many large requests are open: wait for their responses".into());
        let acquire = |bytes: usize| own.try_acquire_many(bytes as u32).map_err(|_| full());
        let (mut bytes, mut permit) = (Vec::new(), acquire(0)?);
        let mut place = pools.bodies.empty(team, pools.bodies_bytes_max);
        let mut chunks = body.into_data_stream();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(ApiError::bad_request)?;
            if bytes.len() + chunk.len() > BODY_BYTES_MAX {
                return Err(too_large());
            }
            permit.merge(acquire(chunk.len())?);
            if !place.grow(chunk.len()) {
                let (team, pool) = (team.cloned().ok_or_else(full)?, "bodies of requests");
                return Err(BeyondShare { team, pool }.into());
            }
            bytes.extend_from_slice(&chunk);
        }
        Ok((bytes, (permit, place)))
    };
    let read = timeout(BODY_TIMEOUT, read).await.unwrap_or_else(|_| {
        let seconds = BODY_TIMEOUT.as_secs();
        let message = format!("the body has not arrived within {seconds} s: send it at once");
        Err(ApiError::new(ErrorKind::TooSlow, message).retryable())
    })?;
    // Only PUT writes here. A form cannot have that method, and a script of another site needs the
    // server's consent to it.
    if parts.uri.path().starts_with(RAW) {
        return Ok(read);
    }
    // A form of another site cannot have this type, even in a browser that names no origin.
    let kind = text(parts, header::CONTENT_TYPE.as_str());
    let kind = kind.and_then(|kind| kind.split(';').next()).map(str::trim);
    match kind.is_some_and(|kind| kind.eq_ignore_ascii_case("application/json")) {
        false if !read.0.is_empty() => Err(ApiError::with_status(
            ErrorKind::BadRequest,
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "the body must be JSON: send `Content-Type: application/json`, as `curl --json` does, \
             or PUT a raw value to /v1/raw/PATH",
        )),
        _ => Ok(read),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_gets_a_burst_of_one_second_and_then_its_rate() {
        let rate = Rate::new(NonZeroU32::new(100).unwrap());
        let admitted = |now| {
            (0..1000)
                .filter(|_| rate.admit(now, Duration::ZERO).is_ok())
                .count()
        };
        let start = Instant::now();
        assert_eq!(admitted(start), 100);
        assert_eq!(admitted(start + Duration::from_millis(250)), 25);
        assert_eq!(admitted(start + Duration::from_secs(3600)), 100);
    }

    #[test]
    fn a_sync_beyond_the_rate_waits_for_its_turn() {
        let rate = Rate::new(NonZeroU32::new(100).unwrap());
        let now = Instant::now();
        let delay = || {
            rate.admit(now, SYNC_DELAY_MAX)
                .ok()
                .map(|(_, it)| it.as_millis())
        };
        let delays = Vec::from_iter(std::iter::from_fn(delay));
        let expected = [0; 100].into_iter().chain((10..=100).step_by(10));
        assert_eq!(delays, Vec::from_iter(expected));
    }

    #[test]
    fn the_open_requests_of_a_caller_are_limited() {
        let rate = Rate::new(NonZeroU32::MAX);
        let mut open = Vec::from_iter(std::iter::from_fn(|| {
            rate.admit(Instant::now(), Duration::ZERO).ok()
        }));
        assert_eq!(open.len(), REQUESTS_MAX);
        open.pop();
        assert!(rate.admit(Instant::now(), Duration::ZERO).is_ok());
    }

    #[tokio::test]
    async fn r55_the_bodies_of_a_team_leave_room_for_others() {
        let (pools, own) = (Pools::new(100), Semaphore::new(1000));
        let parts = Request::put(RAW).body(()).unwrap().into_parts().0;
        let [shop, pay] = ["shop", "pay"].map(Team::from);
        let send =
            |team, bytes| read_body(&parts, vec![0_u8; bytes].into(), &own, &pools, Some(team));
        let open = send(&shop, 75).await.unwrap();
        let refused = format!("{:?}", send(&shop, 1).await.unwrap_err());
        assert!(refused.contains("the team shop has its share"), "{refused}");
        assert!(send(&pay, 19).await.is_ok());
        drop(open);
        assert!(send(&shop, 75).await.is_ok());
    }
}
