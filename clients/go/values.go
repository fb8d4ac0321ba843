package raftsched

import (
	"encoding/json"
	"fmt"
)

const maxResultBytes = 64 << 10

// encode returns the bytes and content type of a payload or result. A []byte is unchanged, a string is text, nil and
// struct{} are empty, and any other value is JSON.
func encode(value any) (encoded []byte, contentType string, err error) {
	switch value := value.(type) {
	case nil, struct{}:
		return nil, "", nil
	case []byte:
		return value, "", nil
	case string:
		return []byte(value), "text/plain; charset=utf-8", nil
	}
	encoded, err = json.Marshal(value)
	return encoded, "application/json", err
}

// decode reverses encode. Empty input decodes to the zero value.
func decode[T any](encoded []byte) (value T, err error) {
	switch target := any(&value).(type) {
	case *struct{}:
	case *[]byte:
		*target = encoded
	case *string:
		*target = string(encoded)
	default:
		if len(encoded) > 0 {
			err = json.Unmarshal(encoded, target)
		}
	}
	return value, err
}

// encodeResult encodes a handler's result. It returns a permanent error if the result is not JSON or is too large.
func encodeResult(value any) ([]byte, error) {
	encoded, _, err := encode(value)
	if err != nil {
		return nil, Permanent(fmt.Errorf("the result is not JSON: %w", err))
	}
	if len(encoded) > maxResultBytes {
		err = fmt.Errorf("the result has %d bytes, and the limit is %d: store it elsewhere", len(encoded), maxResultBytes)
		return nil, Permanent(WithClass(err, "raftsched.ResultTooLarge"))
	}
	return encoded, nil
}
