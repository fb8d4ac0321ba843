package raftsched

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A Reason is the stable name of an error, as docs/errors.md lists them. Test for one with [errors.Is]:
//
//	errors.Is(err, raftsched.ErrNameTaken)
//	errors.Is(err, raftsched.Reason("CALENDAR_IN_USE"))
type Reason string

func (r Reason) Error() string { return string(r) }

// The most common reasons.
const (
	ErrInvalidField        Reason = "INVALID_FIELD"
	ErrNameTaken           Reason = "NAME_TAKEN"
	ErrJobKeyTaken         Reason = "JOB_KEY_TAKEN"
	ErrJobNotFound         Reason = "JOB_NOT_FOUND"
	ErrJobRunning          Reason = "JOB_RUNNING"
	ErrJobFinished         Reason = "JOB_FINISHED"
	ErrIdempotencyConflict Reason = "IDEMPOTENCY_CONFLICT"
	ErrNoResult            Reason = "NO_RESULT"
	ErrUnauthenticated     Reason = "UNAUTHENTICATED"
	ErrPermissionDenied    Reason = "PERMISSION_DENIED"
	ErrUnavailable         Reason = "UNAVAILABLE"
	// ErrOutcomeUnknown means that a write may or may not take effect. Retry it safely with [Error.RequestID].
	ErrOutcomeUnknown Reason = "OUTCOME_UNKNOWN"
	// ErrJobFailed means that a job became a dead letter, was cancelled or can no longer run.
	ErrJobFailed Reason = "JOB_FAILED"
	// ErrResultRemoved means that a job has succeeded, but retention or the size budget has removed its result. If the
	// job itself is gone too, the error also matches [ErrJobNotFound].
	ErrResultRemoved Reason = "RESULT_REMOVED"
)

// Error describes a failed call or an invalid setting. Get it with [errors.As].
type Error struct {
	Code codes.Code
	// Reason is the node's reason for the error. If the error comes from gRPC or a proxy, it is the name of Code.
	Reason  Reason
	Message string
	// Field names the invalid input, if there is one.
	Field    string
	Metadata map[string]string
	// RequestID is the request id with which a write was sent.
	RequestID string

	cause error
}

func (e *Error) Error() string { return fmt.Sprintf("raftsched: %s: %s", e.Reason, e.Message) }

// Is reports whether the target is this error's reason.
func (e *Error) Is(target error) bool {
	return target == e.Reason || target == ErrResultRemoved && e.Metadata["result"] == "removed"
}

// Unwrap returns the context's error if the context has ended the call.
func (e *Error) Unwrap() error { return e.cause }

// GRPCStatus lets [status.Code] read the error.
func (e *Error) GRPCStatus() *status.Status { return status.New(e.Code, e.Message) }

func (e *Error) retryable() bool {
	switch e.Reason {
	case "OVERLOADED", "LEADER_NOT_READY", "CALENDAR_CHANGED":
		return true
	}
	return e.Code == codes.Unavailable || e.Code == codes.DeadlineExceeded
}

// fromNetwork reports whether a retryable error comes from gRPC or a proxy, and not from a node's response.
func (e *Error) fromNetwork() bool { return e.Reason == reasonOf(e.Code) }

// retryDelay returns how long an overloaded node has asked the client to wait, or 0.
func retryDelay(err error) time.Duration {
	info := errorInfo(err)
	delayMs, err := strconv.ParseUint(info.GetMetadata()["retry_after_ms"], 10, 32)
	if err != nil || info.GetReason() != "OVERLOADED" {
		return 0
	}
	return time.Duration(delayMs) * time.Millisecond
}

// cannotServe reports whether a gRPC error suggests that the node behind a connection cannot serve calls.
func cannotServe(err error) bool {
	code := transportStatus(err).Code()
	return code == codes.Unavailable || code == codes.DeadlineExceeded
}

// hasErrorInfo reports whether a gRPC error has a reason from raftsched, which those of gRPC and of proxies lack.
func hasErrorInfo(err error) bool { return errorInfo(err) != nil }

func errorInfo(err error) *errdetails.ErrorInfo {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok && info.Domain == "raftsched" {
			return info
		}
	}
	return nil
}

func invalid(field, format string, values ...any) *Error {
	message := field + ": " + fmt.Sprintf(format, values...)
	return &Error{Code: codes.InvalidArgument, Reason: ErrInvalidField, Field: field, Message: message}
}

// gRPC distinguishes these errors only by their text.
var (
	httpStatus = regexp.MustCompile(`^unexpected HTTP status code received from server: (\d+)`)
	incomplete = regexp.MustCompile(`RST_STREAM|without sending trailers|unexpected EOF|received no response message|^$`)
)

// transportStatus returns the status of a gRPC error. It recognizes a proxy's page and an incomplete response, and
// gives them the code Unavailable if a node may have received the request.
func transportStatus(err error) *status.Status {
	original := status.Convert(err)
	code, text := original.Code(), original.Message()
	if code == codes.ResourceExhausted || hasErrorInfo(err) {
		return original
	}
	if found := httpStatus.FindStringSubmatch(text); found != nil {
		if class := found[1][0]; class == '2' || class == '5' {
			code = codes.Unavailable
		}
		return status.Newf(code, "a proxy or web server responded with HTTP %s instead of gRPC", found[1])
	}
	if (code == codes.Internal || code == codes.Unknown) && incomplete.MatchString(text) {
		return status.New(codes.Unavailable, "the response is incomplete: "+cmp.Or(text, "it has no status"))
	}
	return original
}

func fromRPC(err error, tokens *tokenSource) *Error {
	response := transportStatus(err)
	typed := &Error{Code: response.Code(), Reason: reasonOf(response.Code()), Message: tokens.mask(response.Message())}
	for _, detail := range response.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			typed.Reason, typed.Metadata = Reason(detail.Reason), detail.Metadata
		case *errdetails.BadRequest:
			if len(detail.FieldViolations) > 0 {
				typed.Field = detail.FieldViolations[0].Field
			}
		}
	}
	return typed
}

// reasonOf turns DeadlineExceeded into DEADLINE_EXCEEDED.
func reasonOf(code codes.Code) Reason {
	var name strings.Builder
	for i, char := range code.String() {
		if i > 0 && unicode.IsUpper(char) {
			name.WriteByte('_')
		}
		name.WriteRune(unicode.ToUpper(char))
	}
	return Reason(name.String())
}
