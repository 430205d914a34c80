//! Random numbers of the model.

/// A uniform number in [0, 1), from the upper 53 bits of a random one.
pub(crate) fn unit(rng: &mut impl rand::Rng) -> f64 {
    (rng.next_u64() >> 11) as f64 / (1_u64 << 53) as f64
}
