package raftsched

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"
)

const (
	unknownFieldClass  = "raftsched.UnknownField"
	unknownFieldSnooze = 5 * time.Second
)

// decodeInput decodes a handler's payload. Its error is the attempt's outcome.
func decodeInput[In any](e *Execution, payload []byte) (In, error) {
	input, err := decodePayload[In](payload, e.ContentType)
	if err != nil {
		err = Permanent(fmt.Errorf("the payload does not fit %T: %w", input, err))
	}
	return input, err
}

// decodeTaskInput is like decodeInput, but never drops a field that the type lacks (rule W65).
func decodeTaskInput[In any](e *Execution, payload []byte) (input In, err error) {
	switch any(&input).(type) {
	case *struct{}, *[]byte, *string:
		return decodeInput[In](e, payload)
	}
	if !startsWithAny(payload, "{[") {
		return decodeInput[In](e, payload)
	}
	if err = unmarshalKnown(payload, &input); errors.As(err, new(base64.CorruptInputError)) {
		if standard, problem := standardize(payload, reflect.TypeFor[In]()); problem == nil {
			input = *new(In)
			err = unmarshalKnown(standard, &input)
		}
	}
	switch {
	case err == nil:
		return input, nil
	case !strings.HasPrefix(err.Error(), "json: unknown field "):
		// encoding/json has no type for that error.
		return decodeInput[In](e, payload)
	}
	err = WithClass(fmt.Errorf("the payload does not fit %T: %w", input, err), unknownFieldClass)
	return input, snooze(err, unknownFieldSnooze)
}

// checkPayload decodes a payload without calling the handler. A type's UnmarshalJSON may panic.
func (r registration) checkPayload(e *Execution, payload []byte) error {
	_, err := handler(func(_ context.Context, e *Execution, payload []byte) (encoded, error) {
		return encoded{}, r.check(e, payload)
	}).recovering(context.Background(), e, payload)
	return err
}

func unmarshalKnown(document []byte, target any) error {
	decoder := json.NewDecoder(bytes.NewReader(document))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(target); err != nil {
		return err
	}
	if len(bytes.TrimSpace(document[decoder.InputOffset():])) > 0 {
		return errors.New("data follows the JSON value")
	}
	return nil
}
