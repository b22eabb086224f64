//! The client's time limit for a call, from the header `grpc-timeout`.

use std::time::Duration;

use http::HeaderMap;
use tonic::Status;

/// The time limit of a call; `None`: unlimited. Invalid and expired limits are rejected with the
/// texts of etcd's gRPC library.
pub(crate) fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(timeout) = headers.get("grpc-timeout") else { return Ok(None) };
    let limit = parse(timeout.as_bytes())
        .map_err(|error| Status::internal(format!("malformed grpc-timeout: {error}")))?;
    // In Go, at least this much time has passed before the check.
    if limit <= Duration::from_nanos(1) { Err(exceeded()) } else { Ok(Some(limit)) }
}

/// The `DEADLINE_EXCEEDED` status.
pub(crate) fn exceeded() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}

/// Parses up to eight digits and a unit.
fn parse(timeout: &[u8]) -> Result<Duration, String> {
    let text = timeout.escape_ascii();
    let (unit, digits) = match timeout {
        [] | [_] => return Err(format!("transport: timeout string is too short: \"{text}\"")),
        [_, _, _, _, _, _, _, _, _, _, ..] => {
            return Err(format!("transport: timeout string is too long: \"{text}\""));
        }
        [digits @ .., unit] => (unit, digits),
    };
    let count = || {
        let number = std::str::from_utf8(digits).ok().filter(|digits| !digits.starts_with('+'));
        number.and_then(|number| number.parse().ok()).ok_or_else(|| {
            let text = digits.escape_ascii();
            format!("strconv.ParseUint: parsing \"{text}\": invalid syntax")
        })
    };
    match unit {
        b'n' => count().map(Duration::from_nanos),
        b'u' => count().map(Duration::from_micros),
        b'm' => count().map(Duration::from_millis),
        b'S' => count().map(Duration::from_secs),
        b'M' => count().map(|minutes| Duration::from_secs(minutes * 60)),
        b'H' => count().map(|hours| Duration::from_secs(hours * 3600)),
        _ => Err(format!("transport: timeout unit is not recognized: \"{text}\"")),
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use tonic::Code;

    use super::*;

    fn timeout_of(text: &[u8]) -> Result<Option<Duration>, (Code, String)> {
        let value = HeaderValue::from_bytes(text).expect("a header value");
        let headers = HeaderMap::from_iter([("grpc-timeout".parse().expect("a name"), value)]);
        timeout(&headers).map_err(|status| (status.code(), status.message().to_owned()))
    }

    #[test]
    fn a_timeout_is_read_in_every_unit() {
        assert_eq!(timeout(&HeaderMap::new()).expect("none"), None);
        for (timeout, nanos) in [
            ("2n", 2),
            ("3u", 3_000),
            ("04m", 4_000_000),
            ("5S", 5_000_000_000),
            ("6M", 360_000_000_000),
            ("99999999H", 99_999_999 * 3_600_000_000_000_u128),
        ] {
            let limit = timeout_of(timeout.as_bytes()).expect("a time").expect("one");
            assert_eq!(limit.as_nanos(), nanos, "{timeout}");
        }
    }

    #[test]
    fn expired_and_invalid_timeouts_get_etcds_errors() {
        let exceeded = Err((Code::DeadlineExceeded, "context deadline exceeded".to_owned()));
        assert_eq!(timeout_of(b"0S"), exceeded);
        assert_eq!(timeout_of(b"1n"), exceeded);
        for (timeout, text) in [
            (&b""[..], "transport: timeout string is too short: \"\""),
            (b"S", "transport: timeout string is too short: \"S\""),
            (b"123456789S", "transport: timeout string is too long: \"123456789S\""),
            (b"1x", "transport: timeout unit is not recognized: \"1x\""),
            (b"-1S", "strconv.ParseUint: parsing \"-1\": invalid syntax"),
            (b"+1S", "strconv.ParseUint: parsing \"+1\": invalid syntax"),
            (b"\xff1S", "strconv.ParseUint: parsing \"\\xff1\": invalid syntax"),
        ] {
            let rejected = (Code::Internal, format!("malformed grpc-timeout: {text}"));
            assert_eq!(timeout_of(timeout), Err(rejected));
        }
    }
}
