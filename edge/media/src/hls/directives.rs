//! Delivery directives: the `_HLS_…` parameters in a playlist's query (RFC 8216bis §6.2.5).

/// What a player asks of the next playlist.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Directives {
    /// `_HLS_msn`, and `_HLS_part` with it: answer when the playlist has this segment, or this part of it.
    pub wait_for: Option<(u64, Option<usize>)>,
    /// `_HLS_skip`: the player has an earlier version, so older segments may be left out.
    pub skip: bool,
}

/// Why directives cannot be followed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DirectiveError {
    /// Not a number, or too large.
    #[error("{name}={value} in the query is not a number")]
    Number {
        /// The parameter.
        name: &'static str,
        /// Its value.
        value: String,
    },
    /// Nobody knows of which segment.
    #[error("_HLS_part needs _HLS_msn, the number of its segment")]
    PartWithoutSegment,
}

impl Directives {
    /// Reads the query of a playlist's URL. Other parameters are ignored, and so are unknown values of `_HLS_skip`.
    pub fn parse(query: &str) -> Result<Directives, DirectiveError> {
        let value = |name: &str| {
            let mut pairs = form_urlencoded::parse(query.as_bytes());
            pairs.find(|(key, _)| key == name).map(|(_, value)| value)
        };
        let number = |name: &'static str| {
            let value = value(name);
            let number = value.map(|value| value.parse().map_err(|_| (name, value.to_string())));
            let number: Result<Option<u64>, _> = number.transpose();
            number.map_err(|(name, value)| DirectiveError::Number { name, value })
        };
        let (segment, part) = (number("_HLS_msn")?, number("_HLS_part")?);
        let part = part.map(|part| usize::try_from(part).unwrap_or(usize::MAX));
        if segment.is_none() && part.is_some() {
            return Err(DirectiveError::PartWithoutSegment);
        }
        Ok(Directives {
            wait_for: segment.map(|segment| (segment, part)),
            skip: matches!(value("_HLS_skip").as_deref(), Some("YES" | "v2")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden() {
        let parse = |query| Directives::parse(query).unwrap();
        assert_eq!(parse("token=x&v"), Directives::default());
        let both = parse("token=x&_HLS_msn=7&_HLS_part=2&_HLS_skip=YES");
        assert_eq!((both.wait_for, both.skip), (Some((7, Some(2))), true));
        assert_eq!(parse("_HLS_msn=7").wait_for, Some((7, None)));
        assert!(!parse("_HLS_skip=NO").skip);
    }

    #[test]
    fn refuses_with_the_reason() {
        let error = |query| Directives::parse(query).unwrap_err().to_string();
        assert_eq!(
            error("_HLS_part=1"),
            "_HLS_part needs _HLS_msn, the number of its segment"
        );
        assert_eq!(
            error("_HLS_msn=-1"),
            "_HLS_msn=-1 in the query is not a number"
        );
        assert_eq!(
            error("_HLS_msn=1&_HLS_part="),
            "_HLS_part= in the query is not a number"
        );
    }
}
