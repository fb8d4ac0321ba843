package raftsched

import (
	"cmp"
	"context"
	"io"
	"strings"
	"testing"
	"time"
)

func (s *script) send(options ...Option) error {
	_, err := sample.Create(&s.running, s.client, "", options...)
	return err
}

func TestAJobIsCreatedOnceOrTheRunIsRefused(t *testing.T) {
	for _, c := range []struct {
		code      func(d *deployments) error
		isRefused bool
	}{
		{func(d *deployments) error { return cmp.Or(d.send(), d.Sleep(d.ctx, time.Hour)) }, true},
		{func(d *deployments) error { return cmp.Or(d.Sleep(d.ctx, time.Hour), d.send()) }, false},
		{func(d *deployments) error { return cmp.Or(d.send(), d.step("card", failing(io.EOF))) }, false},
		{func(d *deployments) error { d.Drain(); return cmp.Or(d.send(), d.do("card", nil)) }, false},
		{func(d *deployments) error {
			return cmp.Or(d.step("mail", func() error { return d.send() }), d.Sleep(d.ctx, time.Hour))
		}, false},
		{func(d *deployments) error {
			_, err := Dedup(d.ctx, d.Execution, Key{}, func() (any, error) { return nil, d.send() })
			return cmp.Or(err, d.Sleep(d.ctx, time.Hour))
		}, false},
	} {
		d := &deployments{}
		err := d.resume(t.Context(), func() error { return c.code(d) })
		equal(t, []any{len(d.Created()), err != nil, d.Failure().GetPermanent()}, []any{1, c.isRefused, c.isRefused})
	}
}

func TestASendBeforeAStoredWaitNeedsARequestID(t *testing.T) {
	d := &deployments{}
	equal(t, d.attempt(t.Context(), func() error { return cmp.Or(d.send(RequestID("id")), d.Sleep(d.ctx, time.Hour)) }), ErrSuspended)
	err := d.attempt(t.Context(), func() error { return d.send() })
	equal(t, []any{len(d.Created()), strings.Contains(err.Error(), `"sample" outside a step`)}, []any{1, true})
}

func TestMiddlewareMayCreateJobsAroundEachRun(t *testing.T) {
	send := func(ctx context.Context, e *Execution) error {
		_, err := sample.Create(ctx, e.Client(), "")
		return err
	}
	audit := func(ctx context.Context, e *Execution, next func(context.Context) error) error {
		return cmp.Or(send(ctx, e), next(ctx), send(ctx, e))
	}
	for _, isLoose := range []bool{false, true} {
		h := &Harness{Worker: &Worker{Middleware: []Middleware{audit, audit}}}
		sample.Handle(h.Worker, func(ctx context.Context, e *Execution, _ string) (string, error) {
			if isLoose {
				equal(t, send(ctx, e), nil)
			}
			return "", e.Sleep(ctx, time.Hour)
		})
		_, err := sample.Test(t.Context(), h, "")
		if isLoose {
			equal(t, strings.Contains(err.Error(), "outside a step"), true)
			continue
		}
		equal(t, err, ErrSuspended)
		_, err = sample.Test(t.Context(), h, "")
		equal(t, []any{err, len(h.Created())}, []any{nil, 8})
	}
}
