package raftsched

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"reflect"
	"strconv"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
)

// A float64 holds every integer with fewer digits exactly.
const inexactDigits = 16

var timeType = reflect.TypeFor[time.Time]()

var selfEncoding = []reflect.Type{reflect.TypeFor[json.Marshaler](), reflect.TypeFor[encoding.TextMarshaler]()}

// checkKept refuses a value that encoding/json writes without an error, but not as it is. It must have no cycle.
func checkKept(value reflect.Value) error {
	return walk(value, func(value reflect.Value) error {
		if value.Kind() == reflect.String && !utf8.ValidString(value.String()) {
			return errors.New("a string is not UTF-8; use []byte")
		}
		if value.Type() == timeType {
			return checkZone(value.Interface().(time.Time))
		}
		// The unexported fields of a protobuf message are caches.
		if value.Kind() != reflect.Struct || reflect.PointerTo(value.Type()).Implements(reflect.TypeFor[proto.Message]()) {
			return nil
		}
		for i := range value.NumField() {
			if field := value.Type().Field(i); !isWritten(field) && field.Tag.Get("json") != "-" && !value.Field(i).IsZero() {
				return fmt.Errorf("the unexported field %s of %s would be lost; export it, or tag it `json:\"-\"`", field.Name, value.Type())
			}
		}
		return nil
	})
}

// checkZone refuses a time whose zone changes its offset. JSON has only the offset, so AddDate would then miss the change.
// The local zone passes, because time.Now has it, and encoding/json restores it.
func checkZone(at time.Time) error {
	if zone := at.Location(); zone != time.UTC && zone != time.Local {
		_, offset := at.Zone()
		for months := 1; months < 12; months++ {
			if _, later := at.AddDate(0, months, 0).Zone(); later != offset {
				return fmt.Errorf("a time would lose its zone %s; use UTC(), and pass the zone's name if it matters", zone)
			}
		}
	}
	return nil
}

// checkIntegers refuses a decoded value in which an `any` has rounded an integer to a float64.
func checkIntegers[T any](e encoded, decoded *T) error {
	if !hasLongNumber(e.bytes) || !hasFloatInInterface(reflect.ValueOf(decoded)) {
		return nil
	}
	var exact T
	document, err := standardize(e.bytes, reflect.TypeFor[T]())
	if err != nil {
		return err
	}
	decoder := json.NewDecoder(bytes.NewReader(document))
	decoder.UseNumber()
	if err := decoder.Decode(&exact); err != nil {
		return err
	}
	return walk(reflect.ValueOf(&exact), func(value reflect.Value) error {
		if value.Kind() == reflect.Interface && !value.IsNil() && value.Elem().Type() == reflect.TypeFor[json.Number]() {
			if number := value.Elem().String(); isRounded(number) {
				return fmt.Errorf("an `any` would round the integer %s; use a type such as int64 or json.Number", number)
			}
		}
		return nil
	})
}

func hasLongNumber(document []byte) bool {
	digits := 0
	for _, character := range document {
		if digits++; character < '0' || character > '9' {
			digits = 0
		} else if digits == inexactDigits {
			return true
		}
	}
	return false
}

var errFound = errors.New("the walk has found its value")

func hasFloatInInterface(value reflect.Value) bool {
	return walk(value, func(value reflect.Value) error {
		if value.Kind() == reflect.Interface && value.Elem().Kind() == reflect.Float64 {
			return errFound
		}
		return nil
	}) != nil
}

func isRounded(number string) bool {
	integer, isInteger := new(big.Int).SetString(number, 10)
	if !isInteger {
		return false
	}
	// Go and JavaScript write a large float without a point too. Beyond 64 bits, that is the likelier source.
	rounded, accuracy := integer.Float64()
	return accuracy != big.Exact && (integer.BitLen() <= 64 || strconv.FormatFloat(rounded, 'f', -1, 64) != number)
}

// walk visits a value and all that encoding/json writes of it, except for types that encode themselves. It does
// visit a time.Time, which has no exported fields.
func walk(value reflect.Value, visit func(reflect.Value) error) (err error) {
	if !value.IsValid() || encodesItself(value) && !leadsToTime(value) {
		return nil
	}
	err = visit(value)
	switch value.Kind() {
	case reflect.Pointer, reflect.Interface:
		if err == nil {
			err = walk(value.Elem(), visit)
		}
	case reflect.Slice, reflect.Array:
		// Booleans and numbers are the kinds before Array.
		for i := 0; err == nil && i < value.Len() && value.Type().Elem().Kind() >= reflect.Array; i++ {
			err = walk(value.Index(i), visit)
		}
	case reflect.Map:
		for items := value.MapRange(); err == nil && items.Next(); {
			if err = walk(items.Key(), visit); err == nil {
				err = walk(items.Value(), visit)
			}
		}
	case reflect.Struct:
		for i := 0; err == nil && i < value.NumField(); i++ {
			if isWritten(value.Type().Field(i)) {
				err = walk(value.Field(i), visit)
			}
		}
	}
	return err
}

func leadsToTime(value reflect.Value) bool {
	return value.Type() == timeType || value.Kind() == reflect.Pointer && value.Type().Elem() == timeType
}

func encodesItself(value reflect.Value) bool {
	valueType := value.Type()
	if value.CanAddr() && value.Kind() != reflect.Pointer {
		valueType = reflect.PointerTo(valueType)
	}
	return valueType.NumMethod() > 0 && (valueType.Implements(selfEncoding[0]) || valueType.Implements(selfEncoding[1]))
}

// isWritten reports whether encoding/json writes a field, or the exported fields of an embedded struct.
func isWritten(field reflect.StructField) bool {
	inner := field.Type
	if inner.Kind() == reflect.Pointer {
		inner = inner.Elem()
	}
	return field.Tag.Get("json") != "-" && (field.IsExported() || field.Anonymous && inner.Kind() == reflect.Struct)
}
