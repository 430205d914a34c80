//! Enums that are strings in JSON and accept values which this version does not know.

/// Defines the enum and its schema, whose description lists the values with their doc comments.
macro_rules! string_enum {
    ($(#[doc = $doc:literal])+ $name:ident {
        $($(#[doc = $meaning:literal])+ $variant:ident = $text:literal,)+
    }) => {
        $(#[doc = $doc])+
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        pub enum $name {
            $($(#[doc = $meaning])+ #[serde(rename = $text)] $variant,)+
            /// A value from a newer version.
            #[serde(untagged)]
            Other(String),
        }

        impl $name {
            /// The value in JSON.
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $text,)+
                    Self::Other(text) => text,
                }
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                match text {
                    $($text => Self::$variant,)+
                    other => Self::Other(other.to_owned()),
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl utoipa::PartialSchema for $name {
            fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
                let description = concat!($($doc,)+ "\n", $("\n- `", $text, "`:", $($meaning,)+)+);
                utoipa::openapi::ObjectBuilder::new()
                    .schema_type(utoipa::openapi::Type::String)
                    .enum_values(Some([$($text),+]))
                    .description(Some(description.trim()))
                    .into()
            }
        }

        impl utoipa::ToSchema for $name {}
    };
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::GroupState;

    #[test]
    fn known_and_unknown_values_round_trip() {
        for (text, value) in [
            ("whole", GroupState::Healthy),
            ("frozen", GroupState::Other("frozen".into())),
        ] {
            assert_eq!(json!(value), text);
            assert_eq!(serde_json::from_value(json!(text)).ok(), Some(value));
        }
    }
}
