package raftsched

import (
	"fmt"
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
func (e *Error) Is(target error) bool { return target == e.Reason }

// Unwrap returns the context's error if the context has ended the call.
func (e *Error) Unwrap() error { return e.cause }

// GRPCStatus lets [status.Code] read the error.
func (e *Error) GRPCStatus() *status.Status { return status.New(e.Code, e.Message) }

func (e *Error) retryable() bool {
	switch e.Reason {
	case "OVERLOADED", "LEADER_NOT_READY", "CALENDAR_CHANGED":
		return true
	case "INTERNAL":
		// RST_STREAM means that a proxy has aborted the call.
		return strings.Contains(e.Message, "RST_STREAM")
	}
	return e.Code == codes.Unavailable || e.Code == codes.DeadlineExceeded
}

// fromNetwork reports whether a retryable error comes from gRPC or a proxy, and not from a node's response.
func (e *Error) fromNetwork() bool { return e.Reason == reasonOf(e.Code) }

// retryDelay returns how long an overloaded node has asked the client to wait, or 0.
func (e *Error) retryDelay() time.Duration {
	delayMs, err := strconv.ParseUint(e.Metadata["retry_after_ms"], 10, 32)
	if err != nil || e.Reason != "OVERLOADED" {
		return 0
	}
	return time.Duration(delayMs) * time.Millisecond
}

// cannotServe reports whether a gRPC error suggests that the node behind a connection cannot serve calls.
func cannotServe(err error) bool {
	return status.Code(err) == codes.Unavailable || status.Code(err) == codes.DeadlineExceeded
}

// hasErrorInfo reports whether a gRPC error has a reason from raftsched, which those of gRPC and of proxies lack.
func hasErrorInfo(err error) bool {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok && info.Domain == "raftsched" {
			return true
		}
	}
	return false
}

func invalid(field, format string, values ...any) *Error {
	message := field + ": " + fmt.Sprintf(format, values...)
	return &Error{Code: codes.InvalidArgument, Reason: ErrInvalidField, Field: field, Message: message}
}

func fromRPC(err error, tokens *tokenSource) *Error {
	response := status.Convert(err)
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
