//! Tickets. The input is what is signed: a target that had to guess the signature would read nothing.

use aws_lc_rs::signature::Ed25519KeyPair;
use bytes::Bytes;
use longspan_proto::wire::ticket::{Signer, Ticket};

pub fn run(body: &[u8]) {
    let key = || Ed25519KeyPair::from_seed_unchecked(&[3; 32]).expect("32 bytes");
    let signer = Signer::from(key());
    let public = signer.public_key();
    let _ = Ticket::verify(Bytes::copy_from_slice(body), &public);
    let signed = [body, key().sign(body).as_ref()].concat();
    let Ok(ticket) = Ticket::verify(signed.into(), &public) else {
        return;
    };
    assert_eq!(Ticket::verify(ticket.sign(&signer), &public), Ok(ticket));
}
