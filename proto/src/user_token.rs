//! The times in a user's token, which edges and controllers must read alike.

/// How far the clocks of a node and of the issuer of tokens may differ, in seconds.
pub const LEEWAY: u64 = 10;

/// When a token was issued, in Unix ms, from its claims and the time in Unix seconds. It is 0 if the token does not say, or
/// names a time in the future: that, such as one in ms, would be later than any removal.
pub fn issued_ms(iat: Option<f64>, nbf: Option<f64>, now: u64) -> u64 {
    let issued = match iat {
        Some(iat) => (iat <= (now + LEEWAY) as f64).then_some(iat),
        // LiveKit's SDKs set only this.
        None => nbf.filter(|nbf| *nbf as u64 <= now),
    };
    issued.map_or(0, |seconds| (seconds * 1e3) as u64)
}
