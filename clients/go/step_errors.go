package raftsched

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"maps"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "raftsched/raftschedv1"
)

const (
	maxDetailsBytes = 16 << 10
	maxErrorParts   = 200
)

// A StepError is a step's error as the journal remembers it. It has the text, classes and retry behaviour of the
// original. The errors in the original's tree can still be found:
//
//   - [errors.Is] finds an error with the type, text and exported fields of its target. It also finds the sentinels of
//     the packages context and fs, and a [Reason], wherever the original matched them.
//   - [errors.As] rebuilds an error of its target's type. It sets the exported fields that hold an error or can be
//     stored as JSON, within 16 KiB in total. It also finds a [net.Error], and a gRPC status code.
//
// Other checks that call an error's methods need [RegisterError]. The operator == and type assertions do not work.
type StepError struct {
	// Class is the class that retry policies match; see [WithClass]. An error from another SDK has only these fields.
	Step, Class, Message string

	details errorDetails
}

func (e *StepError) Error() string { return e.Message }

// Unwrap returns a stand-in for the original error.
func (e *StepError) Unwrap() error {
	if len(e.details.Parts) == 0 {
		return nil
	}
	return &rememberedError{e.details.Parts, 0}
}

// describe has the effect on a failure that the original error had.
func (e *StepError) describe(failure *pb.Failure) {
	if e.details.HasClass || len(e.details.Types) == 0 {
		failure.ErrorClass, failure.ErrorBases = e.Class, nil
	}
	failure.ErrorBases = append(failure.ErrorBases, e.details.Types...)
	failure.Permanent = failure.Permanent || e.details.Permanent
	failure.RetryAfterMs = cmp.Or(e.details.RetryAfterMs, failure.RetryAfterMs)
}

// errorTypes maps the names of the registered types to their reflect.Type.
var errorTypes sync.Map

// RegisterError lets a [StepError] use the methods of the concrete type E: its own Is and As, and those by which
// [errors.As] matches an interface. The methods see only the exported fields. Call it before [Worker.Run].
func RegisterError[E error]() {
	errorType := reflect.TypeFor[E]()
	if errorType.Kind() == reflect.Interface {
		panic(fmt.Sprintf("raftsched: RegisterError needs a concrete type, and %s is an interface", errorType))
	}
	errorTypes.Store(typeName(errorType), errorType)
}

// errorDetails is stored in journals, as StepError.details. Later releases must read this form.
type errorDetails struct {
	// Parts lists the errors of the tree. The first is the root, and a part wraps only later parts.
	Parts []errorPart `json:"go_parts,omitempty"`
	// HasClass means that the class comes from WithClass. Otherwise it is the first of Types.
	HasClass     bool     `json:"go_has_class,omitempty"`
	Types        []string `json:"go_types,omitempty"`
	Permanent    bool     `json:"go_permanent,omitempty"`
	RetryAfterMs int64    `json:"go_retry_after_ms,omitempty"`
	Panicked     bool     `json:"go_panicked,omitempty"`
	// PauseMs is set if another try of the step follows the failure, after a sleep of this length (J14). Its key has no
	// prefix, because the Python SDK uses the same one.
	PauseMs *int64 `json:"pause_ms,omitempty"`
	// LastTry stores call.isLastTry, under the key that the other SDKs use.
	LastTry bool `json:"last_try,omitempty"`
	// Exhausted stores call.isExhausted.
	Exhausted bool `json:"go_exhausted,omitempty"`
	// Spared means that the failure has used up no try, because a circuit breaker was open.
	Spared bool `json:"spared,omitempty"`
}

type errorPart struct {
	Type string `json:"type"`
	Text string `json:"text,omitempty"`
	// Is has the fingerprints of the error itself, and of the well-known sentinels that its Is method has accepted.
	Is []string `json:"is"`
	// Values has the exported fields that are not zero. An error that is no struct has its value under "".
	Values map[string]json.RawMessage `json:"values,omitempty"`
	// Errors has the fields of the type error, and Wraps the results of Unwrap, as indexes of parts.
	Errors map[string]int `json:"errors,omitempty"`
	Wraps  []int          `json:"wraps,omitempty"`
	Net    *netFlags      `json:"net,omitempty"`
	Code   codes.Code     `json:"code,omitempty"`
}

type netFlags struct {
	IsTimeout   bool `json:"timeout"`
	IsTemporary bool `json:"temporary"`
}

func (n netFlags) Timeout() bool   { return n.IsTimeout }
func (n netFlags) Temporary() bool { return n.IsTemporary }

// The standard library matches these sentinels with Is methods, partly of types that it does not export.
var wellKnownErrors = []error{
	context.DeadlineExceeded, context.Canceled, errors.ErrUnsupported, fs.ErrNotExist, fs.ErrExist, fs.ErrPermission,
}

// recordError describes an error. The details already say what the try has meant for its step.
func recordError(err error, details errorDetails, tokens *tokenSource) *pb.StepError {
	failure, annotations, tree := failureOf(err, tokens), &pb.Failure{}, errorTree{tokens: tokens}
	describe(err, annotations)
	tree.add(err)
	details.Parts, details.HasClass, details.Types = tree.parts, annotations.ErrorClass != "", failure.ErrorBases
	details.Permanent, details.RetryAfterMs = failure.Permanent, failure.RetryAfterMs
	if !details.HasClass {
		details.Types = slices.Insert(details.Types, 0, failure.ErrorClass)
	}
	return &pb.StepError{Message: failure.Error, ErrorClass: failure.ErrorClass, Details: details.encode()}
}

// encode leaves out ever shorter texts and values, and then the last parts, until the details fit.
func (d errorDetails) encode() []byte {
	const alwaysKeptBytes = 32
	for limit := maxDetailsBytes; len(d.Parts) > 0; limit /= 2 {
		if limit < alwaysKeptBytes {
			limit, d.Parts = alwaysKeptBytes, d.Parts[:len(d.Parts)-1]
		}
		for i := range d.Parts {
			part := &d.Parts[i]
			part.Text = truncate(part.Text, limit/4)
			maps.DeleteFunc(part.Values, func(_ string, value json.RawMessage) bool { return len(value) > limit })
		}
		if document, err := json.Marshal(d); err == nil && len(document) <= maxDetailsBytes {
			return document
		}
	}
	return nil
}

func rebuildError(step string, record *pb.StepError) *StepError {
	rebuilt := &StepError{Step: step, Class: record.GetErrorClass(), Message: record.GetMessage()}
	if json.Unmarshal(record.GetDetails(), &rebuilt.details) != nil {
		// Another SDK has recorded the error.
		rebuilt.details = errorDetails{}
	}
	return rebuilt
}

// errorTree flattens an error into parts.
type errorTree struct {
	tokens *tokenSource
	parts  []errorPart
}

// add appends an error and the errors inside it, and returns its index. In a full tree, that index has no part.
func (t *errorTree) add(err error) int {
	index := len(t.parts)
	if index == maxErrorParts {
		return index
	}
	part, fields := partOf(err)
	part.Text, part.Wraps, part.Errors = t.tokens.mask(part.Text), nil, map[string]int{}
	for name, value := range part.Values {
		// JSON has a []byte, such as the Stderr of an exec.ExitError, in Base64.
		if raw := []byte(nil); json.Unmarshal(value, &raw) == nil {
			if hidden := t.tokens.mask(string(raw)); hidden != string(raw) {
				value = fmt.Appendf(nil, "%q", base64.StdEncoding.EncodeToString([]byte(hidden)))
			}
		}
		if part.Values[name] = []byte(t.tokens.mask(string(value))); !json.Valid(part.Values[name]) {
			delete(part.Values, name)
		}
	}
	t.parts = append(t.parts, part)
	wrapped := slices.DeleteFunc(slices.Clone(wrappedBy(err)), func(inner error) bool { return inner == nil })
	for _, inner := range wrapped {
		part.Wraps = append(part.Wraps, t.add(inner))
	}
	for name, inner := range fields {
		if i := slices.IndexFunc(wrapped, func(other error) bool { return reflect.DeepEqual(inner, other) }); i >= 0 {
			part.Errors[name] = part.Wraps[i]
		} else {
			part.Errors[name] = t.add(inner)
		}
	}
	t.parts[index].Wraps = slices.Compact(part.Wraps)
	return index
}

// partOf describes one error without those that it wraps. It also returns the fields that hold errors.
func partOf(err error) (errorPart, map[string]error) {
	if remembered, ok := err.(*rememberedError); ok {
		part := *remembered.part()
		part.Values = maps.Clone(part.Values)
		return part, remembered.errorFields()
	}
	part := errorPart{Type: typeName(reflect.TypeOf(err)), Text: fmt.Sprint(err), Values: map[string]json.RawMessage{}}
	value, fields := reflect.Indirect(reflect.ValueOf(err)), map[string]error{}
	for name, field := range exportedFields(value) {
		if field.IsZero() {
			continue
		}
		if field.Type() == reflect.TypeFor[error]() {
			fields[name] = field.Interface().(error)
		} else if document, err := encodeField(field); err == nil {
			part.Values[name] = document
		}
	}
	digest := sha256.Sum256(fmt.Appendf(nil, "%q %q", part.Type, part.Text))
	for _, name := range slices.Sorted(maps.Keys(part.Values)) {
		digest = sha256.Sum256(slices.Concat(digest[:], []byte(name+"="), part.Values[name]))
	}
	part.Is = []string{hex.EncodeToString(digest[:8])}
	// The methods of a nil pointer would panic.
	if value.IsValid() {
		part.probe(err)
	}
	return part, fields
}

// encodeField writes a field as JSON. A struct that is no JSON keeps its booleans, numbers and strings. So an
// *http.Response keeps its status, but not the credentials of its request.
func encodeField(field reflect.Value) ([]byte, error) {
	document, err := json.Marshal(field.Interface())
	if field = reflect.Indirect(field); err == nil || field.Kind() != reflect.Struct {
		return document, err
	}
	scalars := map[string]any{}
	for name, inner := range exportedFields(field) {
		if inner.CanInt() || inner.CanUint() || inner.CanFloat() || inner.Kind() == reflect.Bool || inner.Kind() == reflect.String {
			declared, _ := field.Type().FieldByName(name)
			if key, _, _ := strings.Cut(declared.Tag.Get("json"), ","); key != "-" {
				scalars[cmp.Or(key, name)] = inner.Interface()
			}
		}
	}
	return json.Marshal(scalars)
}

// probe stores the results of an error's well-known methods.
func (p *errorPart) probe(err error) {
	if matcher, ok := err.(interface{ Is(error) bool }); ok {
		for _, sentinel := range wellKnownErrors {
			if matcher.Is(sentinel) {
				p.Is = append(p.Is, fingerprint(sentinel))
			}
		}
	}
	if typed, ok := err.(*Error); ok {
		p.Is = append(p.Is, fingerprint(typed.Reason))
	}
	if network, ok := err.(net.Error); ok {
		//lint:ignore SA1019 A replayed error must answer as the original did, even if the method is deprecated.
		p.Net = &netFlags{network.Timeout(), network.Temporary()}
	}
	if rpc, ok := err.(interface{ GRPCStatus() *status.Status }); ok {
		p.Code = rpc.GRPCStatus().Code()
	}
}

// fingerprint identifies a sentinel across processes, by its type, text and exported fields.
func fingerprint(err error) string {
	part, _ := partOf(err)
	return part.Is[0]
}

func typeName(t reflect.Type) string {
	if t.Kind() == reflect.Pointer {
		return "*" + typeName(t.Elem())
	}
	return t.PkgPath() + "." + cmp.Or(t.Name(), t.String())
}

// exportedFields yields a struct's exported fields, including promoted ones, or another value itself under "".
func exportedFields(value reflect.Value) iter.Seq2[string, reflect.Value] {
	return func(yield func(string, reflect.Value) bool) {
		if value.Kind() != reflect.Struct {
			if value.IsValid() {
				yield("", value)
			}
			return
		}
		for _, declared := range reflect.VisibleFields(value.Type()) {
			// A field inside a nil embedded pointer gives an error.
			field, err := value.FieldByIndexErr(declared.Index)
			if err == nil && declared.IsExported() && !yield(declared.Name, field) {
				return
			}
		}
	}
}

// A rememberedError stands in for one error of a recorded tree.
type rememberedError struct {
	parts []errorPart
	index int
}

func (r *rememberedError) part() *errorPart { return &r.parts[r.index] }

func (r *rememberedError) Error() string { return r.part().Text }

// has reports whether an inner error was stored: a large tree loses its last parts.
func (r *rememberedError) has(index int) bool { return r.index < index && index < len(r.parts) }

func (r *rememberedError) Unwrap() (wrapped []error) {
	for _, index := range r.part().Wraps {
		if r.has(index) {
			wrapped = append(wrapped, &rememberedError{r.parts, index})
		}
	}
	return wrapped
}

func (r *rememberedError) errorFields() map[string]error {
	fields := map[string]error{}
	for name, index := range r.part().Errors {
		if r.has(index) {
			fields[name] = &rememberedError{r.parts, index}
		}
	}
	return fields
}

func (r *rememberedError) Is(target error) bool {
	if slices.Contains(r.part().Is, fingerprint(target)) {
		return true
	}
	// Without its unexported fields, an error might match the wrong target, or panic.
	var known reflect.Type
	if !hasUnexportedFields(reflect.TypeOf(target)) {
		known = reflect.TypeOf(target)
	}
	matcher, ok := r.rebuild(known).(interface{ Is(error) bool })
	return ok && matcher.Is(target)
}

func hasUnexportedFields(t reflect.Type) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	isUnexported := func(field reflect.StructField) bool { return !field.IsExported() }
	return t.Kind() == reflect.Struct && slices.ContainsFunc(reflect.VisibleFields(t), isUnexported)
}

func (r *rememberedError) As(target any) bool {
	part, variable := r.part(), reflect.ValueOf(target).Elem()
	rebuilt := r.rebuild(variable.Type())
	candidates := []error{rebuilt, status.Error(part.Code, part.Text)}
	if part.Net != nil {
		candidates = append(candidates, rememberedNetError{r, *part.Net})
	}
	for _, candidate := range candidates {
		if candidate != nil && reflect.TypeOf(candidate).AssignableTo(variable.Type()) {
			variable.Set(reflect.ValueOf(candidate))
			return true
		}
	}
	converter, ok := rebuilt.(interface{ As(any) bool })
	return ok && converter.As(target)
}

type rememberedNetError struct {
	*rememberedError
	netFlags
}

// rebuild returns a value of the error's own type, if that is the known type or a registered one, and otherwise nil.
func (r *rememberedError) rebuild(known reflect.Type) error {
	part := r.part()
	if known == nil || typeName(known) != part.Type {
		registered, found := errorTypes.Load(part.Type)
		if !found {
			return nil
		}
		known = registered.(reflect.Type)
	}
	value, fields := reflect.New(known).Elem(), r.errorFields()
	if known.Kind() == reflect.Pointer {
		value.Set(reflect.New(known.Elem()))
	}
	for name, field := range exportedFields(reflect.Indirect(value)) {
		if inner := fields[name]; inner != nil && field.Type() == reflect.TypeFor[error]() {
			field.Set(reflect.ValueOf(inner))
		} else if document := part.Values[name]; document != nil {
			// Unmarshal sets what it can. It skips interfaces, and values whose types have changed since.
			_ = json.Unmarshal(document, field.Addr().Interface())
		}
	}
	rebuilt, _ := value.Interface().(error)
	return rebuilt
}
