//! SDP fragments (RFC 8840 §9), with which a client changes its session by `PATCH` (RFC 9725 §4.3).

/// The longest fragment, in bytes. A candidate takes some 100.
pub const MAX_FRAGMENT: usize = 16 * 1024;

/// The ICE credentials of one side (RFC 8839 §5.4).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Credentials<'a> {
    /// `a=ice-ufrag`
    pub name: &'a str,
    /// `a=ice-pwd`
    pub password: &'a str,
}

const NAME: &str = "a=ice-ufrag:";
const PASSWORD: &str = "a=ice-pwd:";
const CANDIDATE: &str = "a=candidate:";

impl<'a> Credentials<'a> {
    /// The first ones in an SDP text or fragment. `None` if one of the two is missing or malformed.
    pub fn parse(sdp: &'a str) -> Option<Credentials<'a>> {
        let value = |prefix| {
            let mut lines = sdp.lines();
            lines.find_map(|line| line.trim_end().strip_prefix(prefix))
        };
        let is_valid = |text: &&str, min| {
            let is_ice_char =
                |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'+' | b'/' | b'-' | b'_' | b'=');
            (min..=256).contains(&text.len()) && text.bytes().all(is_ice_char)
        };
        Some(Credentials {
            name: value(NAME).filter(|it| is_valid(it, 4))?,
            password: value(PASSWORD).filter(|it| is_valid(it, 22))?,
        })
    }

    /// An SDP text with these in place of its own.
    pub fn replace_in(&self, sdp: &str) -> String {
        let lines = sdp.lines().map(|line| match line {
            line if line.starts_with(NAME) => format!("{NAME}{}\r\n", self.name),
            line if line.starts_with(PASSWORD) => format!("{PASSWORD}{}\r\n", self.password),
            line => format!("{line}\r\n"),
        });
        lines.collect()
    }
}

/// The fragment with which an answer tells a client its new credentials and candidates.
pub fn of_answer(answer: &str) -> String {
    let mut seen = Vec::new();
    for line in answer.lines() {
        let wanted = [NAME, PASSWORD, CANDIDATE]
            .iter()
            .any(|it| line.starts_with(it));
        // Each medium repeats them.
        if wanted && !seen.contains(&line) {
            seen.push(line);
        }
    }
    seen.iter().map(|line| format!("{line}\r\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OFFER: &str =
        "v=0\r\na=ice-ufrag:EsAw\r\na=ice-pwd:P2uYro0UCOQ4zxjKXaWCBui1\r\nm=audio 9\r\n";

    #[test]
    fn credentials_are_found_and_replaced() {
        let old = Credentials::parse(OFFER).unwrap();
        assert_eq!(
            (old.name, old.password),
            ("EsAw", "P2uYro0UCOQ4zxjKXaWCBui1")
        );
        let new = Credentials {
            name: "ysXw",
            password: "vw5LmwG4y/e6dPP/zAP9Gp5k",
        };
        let changed = new.replace_in(OFFER);
        assert_eq!(Credentials::parse(&changed), Some(new));
        assert_eq!(old.replace_in(&changed), OFFER);
    }

    #[test]
    fn malformed_ones_are_none() {
        for sdp in [
            "",
            "a=ice-ufrag:EsAw",
            "a=ice-ufrag:EsA\na=ice-pwd:P2uYro0UCOQ4zxjKXaWCBui1",
            "a=ice-ufrag:EsAw\na=ice-pwd:short",
            "a=ice-ufrag:Es w\na=ice-pwd:P2uYro0UCOQ4zxjKXaWCBui1",
        ] {
            assert_eq!(Credentials::parse(sdp), None, "{sdp:?}");
        }
    }

    #[test]
    fn an_answer_tells_what_changed_once() {
        let answer = format!("{OFFER}a=candidate:1 1 udp 1 192.0.2.1 8189 typ host\r\n{OFFER}");
        assert_eq!(
            of_answer(&answer),
            "a=ice-ufrag:EsAw\r\na=ice-pwd:P2uYro0UCOQ4zxjKXaWCBui1\r\n\
             a=candidate:1 1 udp 1 192.0.2.1 8189 typ host\r\n"
        );
    }
}
