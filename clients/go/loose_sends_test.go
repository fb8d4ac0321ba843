package raftsched

import (
	"cmp"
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
