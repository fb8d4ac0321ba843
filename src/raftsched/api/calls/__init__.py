"""Rules for every call: admission, the caller, unknown fields, valid values, repeated requests and errors."""
