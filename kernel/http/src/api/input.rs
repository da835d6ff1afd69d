//! Extractors that refuse bad input with an [`ApiError`].

use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::ApiError;
use super::numbers::to_json;

/// The body of a request or a response. A request without a body has `{}`.
#[derive(Debug)]
pub(crate) struct Json<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Json<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        // The guard has read the body, and checked its type and size.
        let body = axum::body::to_bytes(request.into_body(), usize::MAX).await;
        let body = body.map_err(ApiError::bad_request)?;
        let body = if body.is_empty() {
            Bytes::from("{}")
        } else {
            body
        };
        // Otherwise, the items of an array would count as the keys in their order.
        if !body.trim_ascii_start().starts_with(b"{") {
            return Err(ApiError::bad_request(
                "invalid body: send an object of JSON",
            ));
        }
        let parsed = axum::Json::from_bytes(&body);
        let parsed = parsed.or_else(|_| axum::Json::from_bytes(&without_zero_fractions(&body)));
        let parsed = parsed.map(|axum::Json(value)| Self(value));
        parsed.map_err(|error| invalid("body", &error))
    }
}

/// Replaces the fraction of numbers such as `30000.0` by spaces. They are integers in JSON Schema,
/// and Python sends them after a division.
fn without_zero_fractions(json: &[u8]) -> Vec<u8> {
    let mut result = json.to_vec();
    let (mut in_text, mut escaped, mut point) = (false, false, None);
    for (place, byte) in json.iter().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => in_text = !in_text,
            _ if in_text => {}
            b'.' if point.is_none() => point = Some(place),
            b'0' => {}
            b'1'..=b'9' | b'e' | b'E' => point = None,
            _ => {
                let fraction = point.take().and_then(|point| result.get_mut(point..place));
                if let Some(zeros @ [_, _, ..]) = fraction {
                    zeros.fill(b' ');
                }
            }
        }
    }
    result
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        match to_json(&self.0) {
            Ok(mut body) => {
                // For terminals.
                body.push('\n');
                ([(header::CONTENT_TYPE, "application/json")], body).into_response()
            }
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        }
    }
}

/// The parameters after the `?` of a request.
#[derive(Debug)]
pub(crate) struct Query<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for Query<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let parsed = axum::extract::Query::try_from_uri(&parts.uri);
        let parsed = parsed.map(|axum::extract::Query(value)| Self(value));
        parsed.map_err(|error| invalid("query", &error))
    }
}

/// The parameters in the path of a request.
#[derive(Debug)]
pub(crate) struct Path<T>(pub(crate) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let parsed = axum::extract::Path::from_request_parts(parts, state).await;
        let parsed = parsed.map(|axum::extract::Path(value)| Self(value));
        parsed.map_err(|error| invalid("path", &error))
    }
}

/// The source of a rejection names the key and the mistake.
fn invalid(part: &str, rejection: &dyn std::error::Error) -> ApiError {
    let reason = rejection.source().unwrap_or(rejection);
    ApiError::bad_request(format!("invalid {part}: {reason}"))
}
