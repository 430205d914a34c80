//! Room tickets: what a controller permits a node to do in a room, and which paths the room's
//! tracks may take (WIRE.md, "Tickets").

use aws_lc_rs::{
    digest::{SHA256, digest},
    signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey},
};
use bytes::{BufMut, Bytes, BytesMut};

use super::{
    codec::{Error, Reader, Writer},
    control::{MAX_TICKET, Role, get_room, put_room},
};
use crate::ids::{NodeId, RoomName};

/// Version of an unsigned ticket that consists of [`Terms`] only.
const TERMS: u8 = 0;
/// Version of a signed ticket.
const VERSION: u8 = 1;
const SIGNATURE_LEN: usize = 64;
/// Most countries in a residency restriction. Even with the longest names a ticket stays below
/// [`MAX_TICKET`].
pub const MAX_COUNTRIES: usize = 32;

/// Permission to subscribe to tracks of the room.
pub const SUBSCRIBE: u8 = 1;
/// Permission to publish tracks in the room.
pub const PUBLISH: u8 = 2;
/// Permission to call the relays that keep the room's log.
pub const CALL: u8 = 4;

/// Which paths a track may take, and how long it may take.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Terms {
    /// The policy class whose paths it takes, below 64 (`MAX_CLASSES` in the crate
    /// `longspan-topology`).
    pub policy: u8,
    /// The countries whose relays may carry it (ISO 3166-1 alpha-2); empty for all.
    pub residency: Vec<[u8; 2]>,
    /// The age in ms up to which its frames are on time; 0: as the nodes are configured.
    pub deadline_ms: u32,
    /// Terms of a higher version replace these on a running track; 0: they replace none.
    pub version: u64,
    /// The residency also binds edges and calls. Only with a version.
    pub binds_all: bool,
}

impl Terms {
    /// An unsigned ticket with these terms; empty for the default terms.
    pub fn ticket(&self) -> Bytes {
        if *self == Terms::default() {
            return Bytes::new();
        }
        let mut out = BytesMut::new();
        out.put_u8(TERMS);
        out.put_u8(self.policy);
        put_countries(&mut out, &self.residency);
        self.put_tail(&mut out);
        out.freeze()
    }

    /// The terms of a ticket. The signature of a signed one is not checked.
    pub fn read(ticket: &Bytes) -> Result<Terms, Error> {
        if ticket.is_empty() {
            return Ok(Terms::default());
        }
        let mut r = Reader::new(ticket.clone());
        match r.u8("ticket version")? {
            TERMS => Terms::read_tail(r.u8("policy")?, countries(&mut r)?, &mut r),
            VERSION => {
                let body = r.take("ticket", r.remaining().saturating_sub(SIGNATURE_LEN))?;
                Ticket::read(&mut Reader::new(body)).map(|ticket| ticket.terms)
            }
            value => Err(Error::unknown("ticket version", value)),
        }
    }

    /// Whether a relay in this country may carry the track. A relay of unknown country may do so
    /// only without a restriction.
    pub fn allow(&self, country: Option<[u8; 2]>) -> bool {
        self.residency.is_empty() || country.is_some_and(|c| self.residency.contains(&c))
    }

    /// Whether a node of this role and country may have the track.
    pub fn admit(&self, role: Role, country: Option<[u8; 2]>) -> bool {
        self.allow(country) || (role == Role::Edge && !self.binds_all)
    }

    /// The last fields, left out where they are 0.
    fn put_tail(&self, out: &mut BytesMut) {
        if self.deadline_ms > 0 || self.version > 0 {
            out.varint(self.deadline_ms.into());
        }
        if self.version > 0 {
            out.put_u64(self.version);
            out.put_u8(self.binds_all.into());
        }
    }

    fn read_tail(policy: u8, residency: Vec<[u8; 2]>, r: &mut Reader) -> Result<Terms, Error> {
        let mut terms = Terms {
            policy,
            residency,
            ..Terms::default()
        };
        if r.remaining() > 0 {
            terms.deadline_ms = r.varint_up_to("deadline", u32::MAX.into())? as u32;
        }
        if r.remaining() > 0 {
            terms.version = u64::from_be_bytes(r.array("policy version")?);
            terms.binds_all = r.u8("scope")? != 0 && terms.version > 0;
        }
        Ok(terms)
    }
}

fn put_countries(out: &mut BytesMut, countries: &[[u8; 2]]) {
    out.varint(countries.len() as u64);
    for country in countries {
        out.put_slice(country);
    }
}

fn countries(r: &mut Reader) -> Result<Vec<[u8; 2]>, Error> {
    let count = r.varint_up_to("residency", MAX_COUNTRIES as u64)?;
    (0..count).map(|_| r.array("country")).collect()
}

/// A signed ticket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ticket {
    /// The room.
    pub room: RoomName,
    /// The permissions: [`SUBSCRIBE`], [`PUBLISH`] and [`CALL`], combined with `|`.
    pub verbs: u8,
    /// Which paths the tracks may take.
    pub terms: Terms,
    /// The node that it was issued to.
    pub node: NodeId,
    /// Expiry as Unix time in seconds. What began before may continue.
    pub expires: u64,
}

impl Ticket {
    /// Encodes and signs the ticket.
    pub fn sign(&self, key: &Signer) -> Bytes {
        let mut out = BytesMut::with_capacity(256);
        out.put_u8(VERSION);
        put_room(&mut out, &self.room);
        out.put_u8(self.verbs);
        put_countries(&mut out, &self.terms.residency);
        out.put_u8(self.terms.policy);
        out.prefixed(self.node.as_bytes());
        out.varint(self.expires);
        self.terms.put_tail(&mut out);
        let signature = key.0.sign(&out);
        out.put_slice(signature.as_ref());
        debug_assert!(out.len() <= MAX_TICKET);
        out.freeze()
    }

    /// Checks the signature and reads the ticket. The caller must check expiry, node and room.
    pub fn verify(signed: Bytes, public_key: &[u8]) -> Result<Ticket, Error> {
        if signed.len() > MAX_TICKET {
            let (value, limit) = (signed.len() as u64, MAX_TICKET as u64);
            return Err(Error::Limit {
                what: "ticket",
                value,
                limit,
            });
        }
        let Some(body_len) = signed.len().checked_sub(SIGNATURE_LEN) else {
            return Err(Error::Short { what: "ticket" });
        };
        let (body, signature) = signed.split_at(body_len);
        UnparsedPublicKey::new(&ED25519, public_key)
            .verify(body, signature)
            .map_err(|_| Error::Forged {
                what: "ticket signature",
            })?;
        let mut r = Reader::new(signed.slice(..body_len));
        match r.u8("ticket version")? {
            VERSION => {}
            value => return Err(Error::unknown("ticket version", value)),
        }
        Ticket::read(&mut r)
    }

    /// What follows the version.
    fn read(r: &mut Reader) -> Result<Ticket, Error> {
        let (room, verbs) = (get_room(r)?, r.u8("verbs")?);
        let residency = countries(r)?;
        let policy = r.u8("policy")?;
        let (node, expires) = (r.name("node")?, r.varint("expiry")?);
        Ok(Ticket {
            room,
            verbs,
            terms: Terms::read_tail(policy, residency, r)?,
            node,
            expires,
        })
    }
}

/// The key with which controllers sign tickets.
pub struct Signer(Ed25519KeyPair);

impl From<Ed25519KeyPair> for Signer {
    fn from(key: Ed25519KeyPair) -> Signer {
        Signer(key)
    }
}

impl Signer {
    /// The key that belongs to a secret. Controllers that share the secret sign alike.
    pub fn from_secret(secret: &[u8]) -> Option<Signer> {
        let mut labelled = b"longspan room tickets\0".to_vec();
        labelled.extend_from_slice(secret);
        let seed = digest(&SHA256, &labelled);
        Ed25519KeyPair::from_seed_unchecked(seed.as_ref())
            .ok()
            .map(Signer)
    }

    /// The public half, which nodes receive.
    pub fn public_key(&self) -> Bytes {
        Bytes::copy_from_slice(self.0.public_key().as_ref())
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::ids::{Room, Tenant};

    fn key() -> Signer {
        Signer(Ed25519KeyPair::from_seed_unchecked(&[3; 32]).unwrap())
    }

    fn ticket() -> Ticket {
        Ticket {
            room: RoomName {
                tenant: Tenant::default_tenant(),
                room: Room::new("r").unwrap(),
            },
            verbs: SUBSCRIBE | CALL,
            terms: Terms {
                policy: 2,
                residency: vec![*b"CN", *b"HK"],
                ..Terms::default()
            },
            node: NodeId::new("sg-edge-1").unwrap(),
            expires: 1_000_000,
        }
    }

    #[test]
    fn golden_bytes() {
        let signed = ticket().sign(&key());
        let body = &signed[..signed.len() - SIGNATURE_LEN];
        assert_eq!(
            body,
            b"\x01\x07default\x01r\x05\x02CNHK\x02\x09sg-edge-1\x80\x0f\x42\x40"
        );
        assert_eq!(
            signed,
            ticket().sign(&key()),
            "Ed25519 is deterministic (RFC 8032 §5.1.6)"
        );
    }

    #[test]
    fn terms_alone_form_an_unsigned_ticket() {
        let terms = Terms {
            policy: 3,
            residency: vec![*b"CN", *b"HK"],
            ..Terms::default()
        };
        assert_eq!(&terms.ticket()[..], b"\x00\x03\x02CNHK");
        assert_eq!(Terms::read(&terms.ticket()), Ok(terms.clone()));
        assert_eq!(Terms::default().ticket(), Bytes::new());
        assert_eq!(Terms::read(&Bytes::new()), Ok(Terms::default()));
        let signed = Terms::read(&ticket().sign(&key()));
        assert_eq!(signed, Ok(ticket().terms));
        let later = Terms::read(&Bytes::from_static(b"\x02")).unwrap_err();
        assert!(later.to_string().contains("version"), "{later}");
        let places = [Some(*b"HK"), Some(*b"SG"), None];
        assert_eq!(places.map(|at| terms.allow(at)), [true, false, false]);
        assert_eq!(places.map(|at| Terms::default().allow(at)), [true; 3]);
    }

    #[test]
    fn a_deadline_follows_all_other_fields() {
        let mut patient = ticket();
        patient.terms.deadline_ms = 2_000;
        let body = |signed: Bytes| signed.slice(..signed.len() - SIGNATURE_LEN);
        let forms = [
            (ticket().terms.ticket(), patient.terms.ticket()),
            (body(ticket().sign(&key())), body(patient.sign(&key()))),
        ];
        for (without, with) in forms {
            assert_eq!(with, [&without[..], b"\x47\xd0"].concat());
        }
        for ticket in [patient.terms.ticket(), patient.sign(&key())] {
            assert_eq!(Terms::read(&ticket).as_ref(), Ok(&patient.terms));
        }
    }

    #[test]
    fn a_version_and_a_scope_follow_the_deadline() {
        let terms = Terms {
            version: 9,
            binds_all: true,
            ..ticket().terms
        };
        let golden = b"\x00\x02\x02CNHK\x00\0\0\0\0\0\0\0\x09\x01";
        assert_eq!(&terms.ticket()[..], golden);
        assert_eq!(Terms::read(&terms.ticket()).as_ref(), Ok(&terms));
        assert!(!terms.admit(Role::Edge, Some(*b"SG")));
        assert!(ticket().terms.admit(Role::Edge, Some(*b"SG")));
    }

    #[test]
    fn a_wrong_key_or_a_changed_byte_is_refused() {
        let signed = ticket().sign(&key());
        let public = key().public_key();
        assert_eq!(Ticket::verify(signed.clone(), &public), Ok(ticket()));
        let other = Signer::from_secret(b"another").unwrap().public_key();
        let forged = Error::Forged {
            what: "ticket signature",
        };
        assert_eq!(Ticket::verify(signed.clone(), &other), Err(forged.clone()));
        for at in 0..signed.len() {
            let mut bad = signed.to_vec();
            bad[at] ^= 1;
            assert_eq!(
                Ticket::verify(bad.into(), &public),
                Err(forged.clone()),
                "byte {at}"
            );
        }
    }

    #[test]
    fn the_longest_ticket_is_within_the_limit() {
        let long = Ticket {
            room: RoomName {
                tenant: Tenant::new(&"t".repeat(Tenant::MAX_LEN)).unwrap(),
                room: Room::new(&"r".repeat(Room::MAX_LEN)).unwrap(),
            },
            terms: Terms {
                policy: 63,
                residency: vec![*b"CN"; MAX_COUNTRIES],
                deadline_ms: u32::MAX,
                version: u64::MAX,
                binds_all: true,
            },
            node: NodeId::new(&"n".repeat(NodeId::MAX_LEN)).unwrap(),
            expires: super::super::MAX_VARINT,
            ..ticket()
        };
        let signed = long.sign(&key());
        assert!(signed.len() <= MAX_TICKET, "{}", signed.len());
        assert_eq!(Ticket::verify(signed, &key().public_key()), Ok(long));
    }

    proptest! {
        #[test]
        fn tickets_round_trip(
            room in "[A-Za-z0-9._~-]{1,128}", verbs: u8, residency in vec(any::<[u8; 2]>(), 0..=MAX_COUNTRIES),
            policy: u8, node in "[a-z0-9-]{1,63}", expires in 0u64..1 << 62, deadline_ms: u32,
            version in 0u64..3, binds_all: bool,
        ) {
            let room = RoomName { tenant: Tenant::default_tenant(), room: Room::new(&room).unwrap() };
            let terms = Terms { policy, residency, deadline_ms, version, binds_all: binds_all && version > 0 };
            let ticket = Ticket { room, verbs, terms, node: NodeId::new(&node).unwrap(), expires };
            prop_assert_eq!(Ticket::verify(ticket.sign(&key()), &key().public_key()), Ok(ticket));
        }

        /// With a valid signature.
        #[test]
        fn arbitrary_signed_bytes_do_not_panic(body in vec(any::<u8>(), 0..400)) {
            let signature = key().0.sign(&body);
            let _ = Ticket::verify([&body, signature.as_ref()].concat().into(), &key().public_key());
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in vec(any::<u8>(), 0..600)) {
            let _ = Terms::read(&bytes.clone().into());
            let _ = Ticket::verify(bytes.into(), &key().public_key());
        }
    }
}
