//! Repeats requests whose errors pass.

use std::time::Duration;

use tokio::time::Instant;

/// The first pause between two attempts, and the longest one.
const RETRY_AFTER: Duration = Duration::from_millis(20);
const RETRY_AFTER_MAX: Duration = Duration::from_millis(500);

/// Retries a request until `timeout` while its error is transient, as that of a throttled
/// mount is.
pub async fn retry_transient<T, E>(
    timeout: Duration,
    is_transient: impl Fn(&E) -> bool,
    request: impl AsyncFn() -> Result<T, E>,
) -> Result<T, E> {
    let until = Instant::now() + timeout;
    let mut pause = RETRY_AFTER;
    loop {
        match request().await {
            Err(error) if is_transient(&error) && Instant::now() + pause < until => {
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(RETRY_AFTER_MAX);
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn transient_errors_are_retried_until_the_timeout() {
        let attempts = Cell::new(0);
        let soon = async || {
            attempts.set(attempts.get() + 1);
            if attempts.get() < 5 {
                Err("soon")
            } else {
                Ok(())
            }
        };
        let timeout = Duration::from_millis(700);
        assert_eq!(retry_transient(timeout, |_| true, soon).await, Ok(()));
        assert_eq!(attempts.get(), 5);

        attempts.set(0);
        let never = async || {
            attempts.set(attempts.get() + 1);
            Err::<(), _>("never")
        };
        assert_eq!(
            retry_transient(timeout, |_| false, never).await,
            Err("never")
        );
        assert_eq!(attempts.get(), 1);
        assert_eq!(
            retry_transient(timeout, |_| true, never).await,
            Err("never")
        );
        assert!(attempts.get() > 3);
    }
}
