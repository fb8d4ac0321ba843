package raftsched

import (
	"cmp"
	"encoding"
	"encoding/base64"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
)

var toStandardAlphabet = strings.NewReplacer("-", "+", "_", "/")

// unmarshal is json.Unmarshal, except that a []byte may also be URL-safe base64, as Python tasks write it, or unpadded.
func unmarshal(document []byte, target any) error {
	err := json.Unmarshal(document, target)
	if err == nil || !errors.As(err, new(base64.CorruptInputError)) {
		return err
	}
	if document, err = standardize(document, reflect.TypeOf(target)); err != nil {
		return err
	}
	reflect.ValueOf(target).Elem().SetZero()
	return json.Unmarshal(document, target)
}

// standardize rewrites those strings of a valid document that the type reads as []byte. Other strings may look like
// base64 too, and must not change.
func standardize(document json.RawMessage, target reflect.Type) (_ json.RawMessage, err error) {
	if target = plainType(target); target == nil {
		return document, nil
	}
	var text string
	var items []json.RawMessage
	var members map[string]json.RawMessage
	is := func(opening string, into any) bool {
		return startsWithAny(document, opening) && json.Unmarshal(document, into) == nil
	}
	switch kind := target.Kind(); {
	case kind == reflect.Slice && target.Elem().Kind() == reflect.Uint8 && is(`"`, &text):
		return json.Marshal(toStandardAlphabet.Replace(text) + strings.Repeat("=", (4-len(text)%4)%4))
	case (kind == reflect.Slice || kind == reflect.Array) && is("[", &items):
		for i, item := range items {
			if items[i], err = standardize(item, target.Elem()); err != nil {
				return nil, err
			}
		}
		return json.Marshal(items)
	case (kind == reflect.Map || kind == reflect.Struct) && is("{", &members):
		for name, member := range members {
			if members[name], err = standardize(member, memberType(target, name)); err != nil {
				return nil, err
			}
		}
		return json.Marshal(members)
	}
	return document, nil
}

// plainType follows pointers. It returns nil for a type that decodes itself.
func plainType(target reflect.Type) reflect.Type {
	if target == nil {
		return nil
	}
	if target.Kind() == reflect.Pointer {
		return plainType(target.Elem())
	}
	switch reflect.New(target).Interface().(type) {
	case json.Unmarshaler, encoding.TextUnmarshaler:
		return nil
	}
	return target
}

// memberType returns the type into which an object's member is decoded, or nil. Like encoding/json, it prefers an exact
// name to one in another case, and an outer field to an embedded one.
func memberType(object reflect.Type, member string) reflect.Type {
	if object.Kind() == reflect.Map {
		return object.Elem()
	}
	var otherCase reflect.Type
	seen := map[reflect.Type]bool{object: true}
	for structs := []reflect.Type{object}; len(structs) > 0; structs = structs[1:] {
		for i := range structs[0].NumField() {
			field := structs[0].Field(i)
			tag, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			switch name, inner := cmp.Or(tag, field.Name), plainType(field.Type); {
			case field.Anonymous && tag == "" && inner != nil && inner.Kind() == reflect.Struct:
				if !seen[inner] {
					seen[inner], structs = true, append(structs, inner)
				}
			case !field.IsExported() && !field.Anonymous:
			case name == member:
				return field.Type
			case otherCase == nil && strings.EqualFold(name, member):
				otherCase = field.Type
			}
		}
	}
	return otherCase
}
