//! The value of `bench --link`.

use std::fmt;
use std::str::FromStr;

/// The rate units and their size in bits per second.
const RATE_UNITS: [(&str, u64); 3] =
    [("gbit", 1_000_000_000), ("mbit", 1_000_000), ("kbit", 1_000)];

/// The properties of the emulated link between the switch and each member.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Link {
    /// The rate of the switch port towards the member, or `None` for no limit.
    pub(crate) bits_per_s: Option<u64>,
    /// The fraction of incoming IP packets that are dropped.
    pub(crate) loss: f64,
}

impl FromStr for Link {
    type Err = String;

    fn from_str(text: &str) -> Result<Link, String> {
        let (mut rate, mut loss) = (None, None);
        for part in text.split(',').map(str::trim) {
            let repeated = match part.strip_prefix("loss=") {
                Some(percent) => loss.replace(parse_loss(percent)?).is_some(),
                None => rate.replace(parse_rate(part)?).is_some(),
            };
            if repeated {
                return Err(format!("{text:?} has more than one rate or more than one loss"));
            }
        }
        Ok(Link { bits_per_s: rate.flatten(), loss: loss.unwrap_or(0.0) })
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.bits_per_s {
            Some(rate) => write!(f, "{} Mbit/s", rate as f64 / 1e6)?,
            None => f.write_str("unlimited rate")?,
        }
        write!(f, ", {} % packet loss", f64::from(self.loss_per_million()) / 1e4)
    }
}

impl Link {
    /// Returns the number of packets dropped out of one million.
    pub(crate) fn loss_per_million(&self) -> u32 {
        (self.loss * 1e6).round() as u32
    }
}

/// Parses a rate into bits per second; `unlimited` is `None`.
fn parse_rate(text: &str) -> Result<Option<u64>, String> {
    if text == "unlimited" {
        return Ok(None);
    }
    let lower = text.to_ascii_lowercase();
    let bits = RATE_UNITS.iter().find_map(|(unit, factor)| {
        Some(lower.strip_suffix(unit)?.parse::<f64>().ok()? * *factor as f64)
    });
    match bits {
        Some(bits) if (1e5..=1e11).contains(&bits) => Ok(Some(bits.round() as u64)),
        Some(_) => Err(format!("rate {text:?} is out of range (100kbit to 100gbit)")),
        None => Err(format!("{text:?} is not a link property; expected e.g. 100mbit or loss=1%")),
    }
}

/// Parses a percentage into a fraction.
fn parse_loss(text: &str) -> Result<f64, String> {
    match text.strip_suffix('%').and_then(|number| number.parse::<f64>().ok()) {
        Some(percent) if (0.0..=50.0).contains(&percent) => Ok(percent / 100.0),
        _ => Err(format!("loss {text:?} is not a percentage from 0% to 50%")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_and_loss_are_optional() {
        let link = |bits_per_s, loss| Ok(Link { bits_per_s, loss });
        assert_eq!("100mbit,loss=1%".parse(), link(Some(100_000_000), 0.01));
        assert_eq!("2.5Gbit".parse(), link(Some(2_500_000_000), 0.0));
        assert_eq!("loss=50%".parse(), link(None, 0.5));
        assert_eq!("unlimited".parse(), link(None, 0.0));
    }

    #[test]
    fn invalid_links_are_rejected() {
        for text in ["", "100", "0mbit", "nanmbit", "1mbit,2mbit", "loss=0.01", "loss=51%"] {
            assert!(text.parse::<Link>().is_err(), "{text}");
        }
    }
}
