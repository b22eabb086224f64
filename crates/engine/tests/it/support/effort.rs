//! The effort of random tests, a factor from `TEST_EFFORT`. `make test-slow` sets it.

pub(crate) fn effort() -> u64 {
    std::env::var("TEST_EFFORT").ok().and_then(|text| text.parse().ok()).unwrap_or(1)
}
