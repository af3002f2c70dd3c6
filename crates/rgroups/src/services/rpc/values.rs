//! RPCs in the JGroups value encoding.

use crate::ObjectValue;
use rgroups_core::wire::{Method, MethodCall, Value, method_call};

/// The name or number that identifies a method.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum MethodName {
    /// A method name.
    Named(String),
    /// A method number that the caller and the target have agreed on (JGroups `MethodLookup` and
    /// `MethodInvoker`).
    Numbered(i16),
}

impl From<&str> for MethodName {
    fn from(name: &str) -> Self {
        MethodName::Named(name.to_owned())
    }
}

impl From<String> for MethodName {
    fn from(name: String) -> Self {
        MethodName::Named(name)
    }
}

impl From<i16> for MethodName {
    fn from(number: i16) -> Self {
        MethodName::Numbered(number)
    }
}

/// The Java type of a method parameter. JGroups looks up a method by its exact parameter types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants are named after Java types")]
#[repr(u8)]
#[non_exhaustive]
pub enum JavaClass {
    Boolean = 1,
    BoxedBoolean = 2,
    Byte = 3,
    BoxedByte = 4,
    Char = 5,
    BoxedChar = 6,
    Double = 7,
    BoxedDouble = 8,
    Float = 9,
    BoxedFloat = 10,
    Int = 11,
    BoxedInt = 12,
    Long = 13,
    BoxedLong = 14,
    Short = 15,
    BoxedShort = 16,
    String = 17,
    ByteArray = 18,
    /// `java.lang.Object`, which is also the erasure of an unbounded type parameter.
    Object,
}

impl JavaClass {
    fn into_wire(self) -> Value {
        match self {
            JavaClass::Object => method_call::object_class(),
            tagged => Value::Class(tagged as u8),
        }
    }
}

/// A method and its arguments, compatible with a JGroups `RpcDispatcher` (JGroups `MethodCall`).
///
/// ```
/// use rgroups::ObjectValue;
/// use rgroups::rpc::{JavaClass, ValueCall};
///
/// // int add(int a, int b)
/// let add = ValueCall::new("add").arg(2).arg(3);
/// // void log(String text), with null
/// let log = ValueCall::new("log").arg_as(JavaClass::String, ObjectValue::Null);
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct ValueCall {
    method: MethodName,
    types: Vec<Value>,
    args: Vec<ObjectValue>,
}

impl ValueCall {
    /// Creates a call to `method` with no arguments.
    pub fn new(method: impl Into<MethodName>) -> Self {
        Self { method: method.into(), types: Vec::new(), args: Vec::new() }
    }

    /// Appends an argument and infers its parameter type.
    ///
    /// The primitive type is used where there is one, such as `int` for [`ObjectValue::Int`]. Null
    /// is typed as `String`, and a serialized Java object as `Object`.
    #[must_use]
    pub fn arg(self, value: impl Into<ObjectValue>) -> Self {
        let value = value.into();
        let class = match &value {
            ObjectValue::Bool(_) => JavaClass::Boolean,
            ObjectValue::Byte(_) => JavaClass::Byte,
            ObjectValue::Char(_) => JavaClass::Char,
            ObjectValue::Short(_) => JavaClass::Short,
            ObjectValue::Int(_) => JavaClass::Int,
            ObjectValue::Long(_) => JavaClass::Long,
            ObjectValue::Float(_) => JavaClass::Float,
            ObjectValue::Double(_) => JavaClass::Double,
            ObjectValue::ByteArray(_) => JavaClass::ByteArray,
            ObjectValue::JavaSerialized(_) | ObjectValue::Streamable(_) => JavaClass::Object,
            // `JavaClass` has no variant for these values, so they are declared as `String`. A Java
            // method with a parameter of any other class cannot be found by name; call it by its
            // number (`MethodName::Numbered`).
            ObjectValue::Null | ObjectValue::Str(_) | ObjectValue::JGroups(_) => JavaClass::String,
        };
        self.arg_as(class, value)
    }

    /// Appends an argument with an explicit parameter type.
    #[must_use]
    pub fn arg_as(mut self, class: JavaClass, value: impl Into<ObjectValue>) -> Self {
        self.types.push(class.into_wire());
        self.args.push(value.into());
        self
    }

    pub(super) fn into_wire(self) -> MethodCall {
        let method = match self.method {
            MethodName::Named(name) => Method::Named { name, types: self.types },
            MethodName::Numbered(number) => Method::Numbered(number),
        };
        MethodCall { method, args: self.args.into_iter().map(ObjectValue::into_value).collect() }
    }
}
