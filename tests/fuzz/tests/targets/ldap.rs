//! LDAP messages. A malicious server must not overflow the stack of the LDAP library.

use bolero::check;
use bytes::BytesMut;
use ldap3::asn1::{PL, StructureTag, TagClass, parse_tag};
use muster_fuzz::Mutation;
use muster_identity::connectors::MessageDecoder;
use tokio_util::codec::Decoder as _;

const DEPTH_MAX: usize = 16;

/// The nesting depth of an element, including elements that the library decodes from controls.
fn depth(element: &StructureTag, in_controls: bool) -> usize {
    match &element.payload {
        PL::C(inner) => {
            let in_controls = in_controls || (element.class, element.id) == (TagClass::Context, 0);
            1 + inner.iter().map(|it| depth(it, in_controls)).max().unwrap_or_default()
        }
        PL::P(value) if in_controls => {
            parse_tag(value).map_or(0, |(_, inner)| 1 + depth(&inner, false))
        }
        PL::P(_) => 0,
    }
}

#[test]
fn messages() {
    let nested = |levels: u8| (0..levels).rev().flat_map(|inner| [0x30, inner * 2]).collect();
    let paged = b"\x30\x2f\x02\x01\x02\x65\x07\x0a\x01\x00\x04\x00\x04\x00\xa0\x21\x30\x1f\
                  \x04\x161.2.840.113556.1.4.319\x04\x05\x30\x03\x02\x01\x00";
    let good = [
        b"\x30\x0c\x02\x01\x01\x61\x07\x0a\x01\x00\x04\x00\x04\x00".to_vec(),
        paged.to_vec(),
        nested(16),
        nested(17),
    ];
    check!().with_iterations(50_000).with_type::<Mutation>().for_each(|damage| {
        let mut came = BytesMut::from(damage.apply(&good).as_slice());
        let mut messages = MessageDecoder::default();
        while let Ok(Some(message)) = messages.decode(&mut came) {
            if let Ok((rest, element)) = parse_tag(&message) {
                assert_eq!(rest.len(), 0, "the message has trailing bytes");
                assert!(depth(&element, false) <= DEPTH_MAX, "{message:?}");
            }
        }
    });
}
