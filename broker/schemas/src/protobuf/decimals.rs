//! Shows a `confluent.type.Decimal` as `"12.50"`. In Protobuf's own JSON mapping, the digits would
//! be bytes in Base64.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::BigInt;
use prost_reflect::{FileDescriptor, Kind, MessageDescriptor};
use serde::{Deserialize, Serialize};

use crate::format::{InvalidInput, invalid};
use crate::tree::Json;

const NAME: &str = "confluent.type.Decimal";
/// Another scale is shown as an exponent, so that a few bytes cannot ask for millions of zeros.
const PLAIN_SCALES: std::ops::RangeInclusive<i64> = 0..=40;
/// The longest decimal, in bytes of JSON. The time to convert one grows with the square of this.
const JSON_BYTES_MAX: usize = 4096;

#[derive(Serialize, Deserialize)]
struct DecimalFields {
    value: String,
    precision: u64,
    scale: i64,
}

/// Turns the JSON of one decimal into its other form.
type Change = fn(&str) -> Result<String, InvalidInput>;

/// Whether the messages of a file can have decimals.
pub(super) fn is_known(file: &FileDescriptor) -> bool {
    file.parent_pool().get_message_by_name(NAME).is_some()
}

/// Applies `change` to each decimal in `json`, which is a message of this kind.
pub(super) fn convert(
    json: &mut Json,
    kind: &MessageDescriptor,
    change: Change,
) -> Result<(), InvalidInput> {
    if let Json::Array(items) = json {
        items.iter_mut().try_for_each(|item| convert(item, kind, change))?;
    } else if kind.full_name() == NAME {
        let text = serde_json::to_string(json)?;
        if text != "null" && text.len() <= JSON_BYTES_MAX {
            *json = change(&text)?.parse()?;
        }
    } else if let Json::Object(object) = json {
        for (name, value) in object {
            let name = if kind.is_map_entry() { "value" } else { name.as_str() };
            let field = kind.get_field_by_name(name).or_else(|| kind.get_field_by_json_name(name));
            if let Some(Kind::Message(kind)) = field.map(|it| it.kind()) {
                convert(value, &kind, change)?;
            }
        }
    }
    Ok(())
}

pub(super) fn to_digits(json: &str) -> Result<String, InvalidInput> {
    let DecimalFields { value, scale, .. } = serde_json::from_str(json)?;
    let unscaled =
        BigInt::from_signed_bytes_be(&STANDARD.decode(value).map_err(InvalidInput::new)?);
    Ok(if PLAIN_SCALES.contains(&scale) {
        format!("\"{}\"", BigDecimal::new(unscaled, scale).to_plain_string())
    } else {
        format!("\"{unscaled}E{}\"", -scale)
    })
}

/// Takes a string, a number, or the fields themselves.
pub(super) fn from_digits(json: &str) -> Result<String, InvalidInput> {
    if json.starts_with('{') {
        return Ok(json.into());
    }
    let number = json.trim_matches('"').parse::<BigDecimal>();
    let number = number.map_err(|_| invalid!("{json} is not a decimal number"))?;
    let (unscaled, scale) = number.as_bigint_and_exponent();
    let value = STANDARD.encode(unscaled.to_signed_bytes_be());
    Ok(serde_json::to_string(&DecimalFields { value, precision: number.digits(), scale })?)
}
