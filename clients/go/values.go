package raftsched

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"unicode/utf8"

	pb "raftsched/raftschedv1"
)

const (
	maxPayloadBytes = 4 << 20
	maxResultBytes  = 4 << 20
	maxStepBytes    = 1 << 20
	// The limit for signals and dedup keys.
	maxSmallResultBytes = 64 << 10
)

const (
	unspecified = pb.ResultEncoding_RESULT_ENCODING_UNSPECIFIED
	asBytes     = pb.ResultEncoding_RESULT_ENCODING_BYTES
	asText      = pb.ResultEncoding_RESULT_ENCODING_TEXT
	asJSON      = pb.ResultEncoding_RESULT_ENCODING_JSON
	asJSONBytes = pb.ResultEncoding_RESULT_ENCODING_JSON_BYTES
)

// encoded is a payload or result as the cluster stores it.
type encoded struct {
	bytes    []byte
	encoding pb.ResultEncoding
}

func (e encoded) contentType() string {
	switch e.encoding {
	case asText:
		return "text/plain; charset=utf-8"
	case asJSON:
		return "application/json"
	}
	return ""
}

func encodingOf(contentType string) pb.ResultEncoding {
	media, _, _ := strings.Cut(contentType, ";")
	switch media = strings.ToLower(strings.TrimSpace(media)); {
	case media == "application/json" || strings.HasSuffix(media, "+json"):
		return asJSON
	case strings.HasPrefix(media, "text/"):
		return asText
	}
	return unspecified
}

// encode leaves a []byte unchanged, and writes a string as text. nil and struct{} are empty, and the rest is JSON.
func encode(value any) (encoded, error) {
	switch value := value.(type) {
	case nil, struct{}:
		return encoded{}, nil
	case []byte:
		return encoded{value, asBytes}, nil
	case string:
		return encoded{[]byte(value), asText}, nil
	}
	document, err := marshal(value)
	if err == nil {
		err = checkKept(reflect.ValueOf(value))
	}
	return encoded{document, asJSON}, err
}

// marshal is json.Marshal, except that "<", ">" and "&" take one byte each instead of six.
func marshal(value any) ([]byte, error) {
	var document bytes.Buffer
	encoder := json.NewEncoder(&document)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(value)
	return bytes.TrimSuffix(document.Bytes(), []byte("\n")), err
}

// encodeResult encodes a handler's result. It returns a permanent error if the result is not JSON or is too large.
// If JSON would only change the result, that JSON is returned too, for a dedup key that must be completed anyway.
func encodeResult(value any, maxBytes int) (encoded, error) {
	result, err := encode(value)
	if size := len(result.bytes); size > maxBytes {
		err = fmt.Errorf("the result has %d bytes, and the limit is %d: store it elsewhere", size, maxBytes)
		return encoded{}, Permanent(WithClass(err, "raftsched.ResultTooLarge"))
	}
	if err != nil {
		return result, Permanent(fmt.Errorf("the result is not JSON: %w", err))
	}
	return result, nil
}

// encodeForDedup writes a value in the form in which T is read, because a key stores no encoding. So a string or a
// []byte inside an interface is JSON.
func encodeForDedup[T any](value T) (encoded, error) {
	if reflect.TypeFor[T]().Kind() == reflect.Interface && any(value) != nil {
		return encodeResult(&value, maxSmallResultBytes)
	}
	return encodeResult(value, maxSmallResultBytes)
}

// decodePayload is like decode, except that text is parsed for an `any` whenever it is JSON. Senders may have
// serialized a number or a boolean themselves.
func decodePayload[T any](payload []byte, contentType string) (T, error) {
	encoding := encodingOf(contentType)
	if encoding == asText && reflect.TypeFor[T]().Kind() == reflect.Interface && json.Valid(payload) {
		encoding = asJSON
	}
	return decode[T](encoded{payload, encoding})
}

// decode reads a value that any of the SDKs has written. Empty input decodes to the zero value, unless it is text.
func decode[T any](e encoded) (value T, err error) {
	switch target := any(&value).(type) {
	case *struct{}:
	case *[]byte:
		if e.encoding == asJSONBytes {
			err = unmarshal(e.bytes, target)
		} else {
			*target = e.bytes
		}
	case *string:
		isJSON := e.encoding == asJSON || e.encoding == asJSONBytes
		if !isJSON || !startsWithAny(e.bytes, `"`) || json.Unmarshal(e.bytes, target) != nil {
			*target = string(e.bytes)
		}
	default:
		if err = decodeTyped(e, target); err == nil {
			err = checkIntegers(e, &value)
		}
	}
	return value, err
}

func decodeTyped(e encoded, target any) error {
	if e.encoding == asText && takesText(reflect.TypeOf(target), e.bytes) {
		return unmarshalText(e.bytes, target)
	}
	if len(e.bytes) == 0 {
		return nil
	}
	err := unmarshal(e.bytes, target)
	// Text that is no JSON of this type may be the content of a JSON string, as for a time.Time.
	mayBeText := e.encoding == asText || e.encoding == unspecified && !startsWithAny(e.bytes, `{["`)
	if err != nil && mayBeText && utf8.Valid(e.bytes) && unmarshalText(e.bytes, target) == nil {
		return nil
	}
	return err
}

// takesText reports whether a type gets a text as it is, without an attempt to parse it as JSON. A *string or a named
// string type does not: it is written as JSON, so its senders may have serialized it themselves.
func takesText(target reflect.Type, text []byte) bool {
	target = plainType(target)
	return target != nil && target.Kind() == reflect.Interface && !startsWithAny(text, "{[")
}

func unmarshalText(text []byte, target any) error {
	quoted, err := json.Marshal(string(text))
	if err != nil {
		return err
	}
	return json.Unmarshal(quoted, target)
}

func startsWithAny(document []byte, characters string) bool {
	document = bytes.TrimSpace(document)
	return len(document) > 0 && strings.IndexByte(characters, document[0]) >= 0
}
