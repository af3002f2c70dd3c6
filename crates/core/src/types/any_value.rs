//! A type-erased value, for data that passes through code which does not know its type.

use alloc::boxed::Box;
use core::any::Any;
use core::fmt;

/// A value of any type that can be cloned, compared and printed.
#[derive(derive_more::Debug)]
#[debug("{_0:?}")]
pub struct AnyValue(Box<dyn Erased>);

/// The types that an [`AnyValue`] can hold.
pub trait Value: Any + Clone + Eq + fmt::Debug + Send + Sync {}

impl<T: Any + Clone + Eq + fmt::Debug + Send + Sync> Value for T {}

trait Erased: Any + fmt::Debug + Send + Sync {
    fn to_value(&self) -> AnyValue;
    fn equals(&self, other: &AnyValue) -> bool;
}

impl<T: Value> Erased for T {
    fn to_value(&self) -> AnyValue {
        AnyValue::new(self.clone())
    }

    fn equals(&self, other: &AnyValue) -> bool {
        other.get() == Some(self)
    }
}

impl AnyValue {
    /// Erases the type of `value`.
    #[must_use]
    pub fn new<T: Value>(value: T) -> Self {
        Self(Box::new(value))
    }

    /// Returns a reference to the value if it is a `T`.
    #[must_use]
    pub fn get<T: Value>(&self) -> Option<&T> {
        (&*self.0 as &dyn Any).downcast_ref()
    }

    /// Returns the value if it is a `T`.
    #[must_use]
    pub fn take<T: Value>(self) -> Option<T> {
        (self.0 as Box<dyn Any>).downcast().ok().map(|value| *value)
    }
}

impl Clone for AnyValue {
    fn clone(&self) -> Self {
        (*self.0).to_value()
    }
}

impl PartialEq for AnyValue {
    fn eq(&self, other: &Self) -> bool {
        (*self.0).equals(other)
    }
}

impl Eq for AnyValue {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_different_types_differ() {
        let value = AnyValue::new(7_u32);
        assert_eq!(value.clone(), AnyValue::new(7_u32));
        assert_ne!(value, AnyValue::new(8_u32));
        assert_ne!(value, AnyValue::new(7_u64));
        assert_eq!(value.get::<u64>(), None);
        assert_eq!(value.take::<u32>(), Some(7));
    }
}
