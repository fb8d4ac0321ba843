package raftsched

import (
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	masked           = "***"
	maxEarlierTokens = 8
)

var (
	// The secrets that are recognized by their form: access tokens, signing keys of webhooks, and private keys.
	secretForms = []*regexp.Regexp{
		regexp.MustCompile(`rst_[0-9a-f]{32,}`),
		regexp.MustCompile(`whsec_[A-Za-z0-9+/]{32,}=*`),
		regexp.MustCompile(`-----BEGIN [A-Z ]*PRIVATE KEY-----(?:(?:\s|\\+[rn])*[A-Za-z0-9+/=]{16,})+` +
			`(?:[\w\s+/=\\]{0,32}-----END [A-Z ]*PRIVATE KEY-----)?`),
	}
	// A token that is short, a word or a number may occur in a text by chance. It is masked only after "Bearer ".
	ordinaryText = regexp.MustCompile(`^(?:.{0,7}|[A-Za-z][a-z]{0,14}|[A-Z]{0,15}|[0-9]{0,15})$`)
)

// mask hides the source's tokens, and the secrets with a known form. The errors of attempts and calls, and the worker's
// log, pass through it. Mask a text before truncating it, since a part of a secret is not recognized.
func (s *tokenSource) mask(text string) string {
	s.mu.Lock()
	tokens := append([]string{s.token}, s.earlier...)
	s.mu.Unlock()
	// One token may contain another.
	slices.SortFunc(tokens, func(a, b string) int { return len(b) - len(a) })
	for _, token := range tokens {
		if token == "" {
			continue
		}
		if !ordinaryText.MatchString(token) {
			quoted := strconv.Quote(token)
			for _, spelling := range []string{token, quoted[1 : len(quoted)-1], url.QueryEscape(token), url.PathEscape(token)} {
				text = strings.ReplaceAll(text, spelling, masked)
			}
		} else {
			text = strings.ReplaceAll(text, "Bearer "+token, "Bearer "+masked)
		}
	}
	for _, form := range secretForms {
		text = form.ReplaceAllString(text, masked)
	}
	return text
}

// maskingHandler masks the attributes of the worker's log records. An attribute without a secret keeps its type.
type maskingHandler struct {
	slog.Handler
	tokens *tokenSource
}

func (h maskingHandler) Handle(ctx context.Context, record slog.Record) error {
	safe := slog.NewRecord(record.Time, record.Level, record.Message, record.PC)
	for attribute := range record.Attrs {
		text := fmt.Sprintf("%+v", attribute.Value.Resolve().Any())
		if hidden := h.tokens.mask(text); hidden != text {
			attribute.Value = slog.StringValue(hidden)
		}
		safe.AddAttrs(attribute)
	}
	return h.Handler.Handle(ctx, safe)
}
