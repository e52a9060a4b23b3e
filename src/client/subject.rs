//! Writes the subject of a certificate as Java's `X500Principal.getName` does, because that text is the principal in
//! Kafka. The format is that of RFC 2253. It differs from the newer RFC 4514, which `x509_cert` writes.

use std::fmt::Write;

use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{Encode, Tag, Tagged};
use x509_cert::name::Name;

/// The attributes that have a name in RFC 2253. Any other one, such as an email address, is written in hexadecimal.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The last part of the subject comes first, as in `CN=billing,O=Acme`.
pub(crate) fn subject_text(subject: &Name) -> String {
    let parts: Vec<_> = subject.iter_rdn().collect();
    let texts = parts.iter().rev().map(|part| {
        let attributes: Vec<_> = part.iter().map(attribute_text).collect();
        attributes.join("+")
    });
    texts.collect::<Vec<_>>().join(",")
}

fn attribute_text(attribute: &AttributeTypeAndValue) -> String {
    let oid = attribute.oid.to_string();
    let known = KEYWORDS.iter().find(|(known, _)| *known == oid);
    let key = known.map_or(oid.as_str(), |(_, keyword)| keyword);
    if let Some(text) = known.and_then(|_| decoded_value(attribute)) {
        return format!("{key}={}", escaped(&text));
    }
    let encoded = attribute.value.to_der().expect("the value was decoded");
    encoded.iter().fold(format!("{key}=#"), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a string has no limit");
        text
    })
}

/// `None` if the value is not a string.
fn decoded_value(attribute: &AttributeTypeAndValue) -> Option<String> {
    let bytes = attribute.value.value();
    match attribute.value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::TeletexString => {
            Some(String::from_utf8_lossy(bytes).into_owned())
        }
        Tag::BmpString => {
            let (pairs, _) = bytes.as_chunks();
            let units: Vec<_> = pairs.iter().copied().map(u16::from_be_bytes).collect();
            Some(String::from_utf16_lossy(&units))
        }
        _ => None,
    }
}

fn escaped(value: &str) -> String {
    let inner =
        value.len() - value.trim_start_matches(' ').len()..value.trim_end_matches(' ').len();
    let mut text = String::new();
    for (index, letter) in value.char_indices() {
        if r#",=+<>#;"\"#.contains(letter) || !inner.contains(&index) {
            text.push('\\');
        }
        text.push(letter);
    }
    text
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_STANDARD, Engine};
    use x509_cert::der::Decode;

    use super::*;

    /// The DER bytes and the expected text come from Java 17.
    #[test]
    fn a_subject_has_the_same_text_as_in_java() {
        let encoded = "MIG/MQowCAYDVQQMEwF0MQswCQYDVQQFEwIxMjEKMAgGA1UECRMBcjELMAkGA1UEBhMCREUxCjAIBgNVBAgTAXMxCjAIBgNV\
            BAcTAWwxETAPBgoJkiaJk/IsZAEZFgFkMRswCAYDVQQLEwFhMA8GCgmSJomT8ixkAQETAXgxFDASBgNVBAoTCyBBY21lLCBJbmMgMRcwFQYD\
            VQQDDA5hI2I9Yzs8PisiXCDDqTEUMBIGCSqGSIb3DQEJARYFYUBiLmM=";
        let subject = Name::from_der(&BASE64_STANDARD.decode(encoded).unwrap()).unwrap();
        let expected = [
            "1.2.840.113549.1.9.1=#16056140622e63",
            r#"CN=a\#b\=c\;\<\>\+\"\\ é"#,
            r"O=\ Acme\, Inc\ ",
            "OU=a+UID=x,DC=d,L=l,ST=s,C=DE,STREET=r",
            "2.5.4.5=#13023132,2.5.4.12=#130174",
        ];
        assert_eq!(subject_text(&subject), expected.join(","));
    }
}
