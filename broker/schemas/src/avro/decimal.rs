//! Decimals. Avro stores their digits as a signed integer in big endian.

use apache_avro::Schema;
use num_bigint::{BigInt, Sign};
use serde_json::Value;

/// The highest precision, which is PostgreSQL's. A type with more digits is treated as bytes.
const PRECISION_MAX: u64 = 1000;

/// How many digits a decimal type has.
#[derive(Clone, Copy)]
pub(super) struct DecimalDigits {
    /// The most digits in all.
    pub precision: usize,
    /// The digits after the point.
    pub scale: usize,
}

impl DecimalDigits {
    /// Returns `None` if the properties are invalid. Avro then ignores the logical type.
    pub fn from_json(precision: Option<&Value>, scale: Option<&Value>) -> Option<DecimalDigits> {
        let precision = precision?.as_u64().filter(|it| (1..=PRECISION_MAX).contains(it))?;
        let scale = scale.map_or(Some(0), Value::as_u64).filter(|it| *it <= precision)?;
        Some(DecimalDigits { precision: precision as usize, scale: scale as usize })
    }

    /// Returns `None` unless the type is a decimal.
    pub fn of(schema: &Schema) -> Option<DecimalDigits> {
        match schema {
            Schema::Decimal(it) => {
                Some(DecimalDigits { precision: it.precision.get(), scale: it.scale })
            }
            Schema::Fixed(it) => {
                DecimalDigits::from_json(it.attributes.get("precision"), it.attributes.get("scale"))
            }
            _ => None,
        }
    }

    pub fn format(self, bytes: &[u8]) -> String {
        let number = BigInt::from_signed_bytes_be(bytes);
        let sign = if number.sign() == Sign::Minus { "-" } else { "" };
        let digits = format!("{:01$}", number.magnitude(), self.scale + 1);
        let (whole, fraction) =
            digits.split_at_checked(digits.len() - self.scale).unwrap_or_default();
        format!("{sign}{whole}.{fraction}").trim_end_matches('.').into()
    }

    /// The number in at least `size` bytes. Returns `None` if it would have to be rounded or cut.
    pub fn parse(self, text: &str, size: usize) -> Option<Vec<u8>> {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
        let is_digits = |it: &str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_digit());
        if !is_digits(whole.strip_prefix('-').unwrap_or(whole)) || !is_digits(fraction) {
            return None;
        }
        let fraction = fraction.trim_end_matches('0');
        let zeros = "0".repeat(self.scale.checked_sub(fraction.len())?);
        let digits = format!("{whole}{fraction}{zeros}");
        if digits.trim_start_matches(['-', '0']).len() > self.precision {
            return None;
        }
        let number: BigInt = digits.parse().ok()?;
        let bytes = number.to_signed_bytes_be();
        let filler = if number.sign() == Sign::Minus { 0xff } else { 0 };
        Some([vec![filler; size.saturating_sub(bytes.len())], bytes].concat())
    }
}
