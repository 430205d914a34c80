//! `SIM_SHARE`: successive commits run different parts of the long simulations.

/// The items that this run takes: all of them, or with `SIM_SHARE=K/N` every Nth, starting at
/// the Kth. A list of fewer than N items wraps around, so that every share has at least one.
pub fn share<T>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let text = std::env::var("SIM_SHARE").unwrap_or_else(|_| "1/1".to_owned());
    let numbers = text.split_once('/');
    let numbers = numbers.and_then(|(k, n)| Some((k.parse().ok()?, n.parse().ok()?)));
    let numbers = numbers.filter(|(k, n): &(usize, usize)| (1..=*n).contains(k));
    let (k, n) = numbers.unwrap_or_else(|| panic!("SIM_SHARE={text} is not K/N with 1 <= K <= N"));
    let items: Vec<T> = items.into_iter().collect();
    let first = (k - 1) % items.len().max(1);
    items.into_iter().skip(first).step_by(n).collect()
}
