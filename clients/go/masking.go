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
	// Output is held back for at most this long a secret. A private key of 16,384 bits fits.
	longestSecretBytes = 16 << 10
	// A shorter beginning of a secret reveals too little to be masked.
	revealingBytes = 8

	urlUser = `://[^\s"/:\[?]*`
	// A password may have an unescaped "@" or "/", which is often why an error quotes it. Digits before "/", "?" or ";"
	// are a port.
	urlPassword = `(?:(?:[0-9]+[^\s"@/0-9?;]|[^\s"@/0-9])[^\s"@/]*/[^\s"@:]*(?:@[^\s"/]*)?` +
		`|(?:[0-9]+[^\s"/0-9?;]|[^\s"/0-9])[^\s"/]*|[0-9]+)`

	// These are the fields of PostgreSQL's connection string that tell a password beside them from source code.
	libpqNames = "host|port|user|dbname|sslmode"
	// The value of such a password, or of PGPASSWORD, may be in quotes.
	quotedPassword         = `'(?:\\.|[^'\\\n])+'|\\?"[^\s",][^"\n]*"`
	wordPassword           = `(?:` + quotedPassword + `|[^\s"']+)`
	unfinishedWordPassword = `(?:'(?:\\.|[^'\\\n])*['\\]?|\\?"[^"\n]*|[^\s"']*)`
)

var (
	// The secrets that are recognized by their form: access tokens, signing keys of webhooks, private keys, and
	// the passwords of URLs and connection strings.
	secretForms = slices.Concat([]secretForm{
		newSecretForm("rst_", `[0-9a-f]{32,}`, `[0-9a-f]*`),
		newSecretForm("whsec_", `[A-Za-z0-9+/]{32,}=*`, `[A-Za-z0-9+/]*=*`),
		newSecretForm("-----BEGIN ",
			`[A-Z ]*PRIVATE KEY-----(?:(?:\s|\\+[rn])*[A-Za-z0-9+/=]{16,})+(?:[\w\s+/=\\]{0,32}-----END [A-Z ]*PRIVATE KEY-----)?`,
			`[A-Z ]*(?:-{0,4}|PRIVATE KEY-----[\w\s+/=\\]*(?:-{1,5}[A-Z ]*-{0,4})?)`),
		{"://", regexp.MustCompile("(" + urlUser + ":)" + urlPassword + "(@)"), regexp.MustCompile(urlUser + "(?::" + urlPassword + "?)?$")},
		// JSON may have the third spelling.
		queryPassword("?password="), queryPassword("&password="), queryPassword(`\u0026password=`),
		queryPassword("?Password="), queryPassword("&Password="), queryPassword(`\u0026Password=`),
	}, fieldPasswords(), libpqPasswords())
	// publicStart matches the part of an unfinished URL or connection string that is no secret.
	publicStart = regexp.MustCompile(`^(?:://[^:]*:?|(?:` + libpqNames + `)=[^\s,]* *[a-z]*=?|[?&; ]*[Pp][A-Za-z]*=?)`)
	// A token that is short, a word or a number may occur in a text by chance. It is masked only after "Bearer ".
	ordinaryText = regexp.MustCompile(`^(?:.{0,7}|[A-Za-z][a-z]{0,14}|[A-Z]{0,15}|[0-9]{0,15})$`)
)

// A secretForm is a kind of secret that begins with start. unfinished matches one that the end of the text may have cut.
// The two groups of whole, if it has them, stay on either side of the mask.
type secretForm struct {
	start             string
	whole, unfinished *regexp.Regexp
}

func newSecretForm(start, rest, unfinishedRest string) secretForm {
	return secretForm{start, regexp.MustCompile(start + rest), regexp.MustCompile(start + unfinishedRest + "$")}
}

func queryPassword(start string) secretForm {
	label := regexp.QuoteMeta(start)
	return secretForm{start, regexp.MustCompile("(" + label + `)[^\s"'&]+`), regexp.MustCompile(label + `[^\s"'&]*$`)}
}

// fieldPasswords returns the forms for the connection strings of JDBC, ODBC and .NET, which separate their fields by ";",
// and may have a value in braces.
func fieldPasswords() (forms []secretForm) {
	for _, name := range []string{"password=", "Password=", "PASSWORD=", "pwd=", "Pwd=", "PWD="} {
		for _, start := range []string{";" + name, "; " + name} {
			whole := regexp.MustCompile("(" + start + `)(?:\{[^\s"}]*\}|[^\s"';])[^\s"';]*`)
			forms = append(forms, secretForm{start, whole, regexp.MustCompile(start + `(?:\{[^\s"}]*)?[^\s"';]*$`)})
		}
	}
	// A first field needs the ";" after it, which tells it from source code.
	whole, unfinished := regexp.MustCompile(`(Password=)[^\s"';]+(;)`), regexp.MustCompile(`Password=[^\s"';]*$`)
	return append(forms, secretForm{"Password=", whole, unfinished})
}

// libpqPasswords returns the forms for PostgreSQL's connection string, which separates its fields by spaces, and for the
// variable PGPASSWORD.
func libpqPasswords() (forms []secretForm) {
	add := func(start, whole, unfinished string) {
		forms = append(forms, secretForm{start, regexp.MustCompile(whole), regexp.MustCompile(start + unfinished + "$")})
	}
	for _, name := range strings.Split(libpqNames, "|") {
		add(name+"=", "("+name+`=[^\s,]+ +password=)`+wordPassword, `[^\s,]*(?: +(?:[a-z]{0,8}|password=`+unfinishedWordPassword+"))?")
	}
	first := `(?:` + quotedPassword + `|[^\s"']*[^\s"',])`
	add("password=", "(password=)"+first+"( +(?:"+libpqNames+")=)", "(?:"+unfinishedWordPassword+"|"+first+" +[a-z]{0,7})")
	add("PGPASSWORD=", "(PGPASSWORD=)"+wordPassword, unfinishedWordPassword)
	return forms
}

// A spelling is one way to write a token, with the text that replaces it.
type spelling struct{ text, replacement string }

// spellings returns the spellings of the source's tokens. Longer tokens come first, because one may contain another.
func (s *tokenSource) spellings() []spelling {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.spelled != nil {
		return s.spelled
	}
	tokens := append([]string{s.token}, s.earlier...)
	slices.SortFunc(tokens, func(a, b string) int { return len(b) - len(a) })
	s.spelled = []spelling{}
	for _, token := range tokens {
		if token == "" {
			continue
		}
		if !ordinaryText.MatchString(token) {
			quoted := strconv.Quote(token)
			for _, text := range slices.Compact([]string{token, quoted[1 : len(quoted)-1], url.QueryEscape(token), url.PathEscape(token)}) {
				s.spelled = append(s.spelled, spelling{text, masked})
			}
		} else {
			s.spelled = append(s.spelled, spelling{"Bearer " + token, "Bearer " + masked})
		}
	}
	return s.spelled
}

// mask hides the source's tokens, and the secrets with a known form. The errors of attempts and calls, the output of
// handlers and the worker's log pass through it. Mask a text before truncating it, since a part of a secret is not
// recognized.
func (s *tokenSource) mask(text string) string {
	for _, one := range s.spellings() {
		text = strings.ReplaceAll(text, one.text, one.replacement)
	}
	for _, form := range secretForms {
		if strings.Contains(text, form.start) {
			text = form.whole.ReplaceAllString(text, "${1}"+masked+"${2}")
		}
	}
	return text
}

// unfinishedAt returns the position from which a text may yet become a secret, if more is appended. No secret spans
// that position, so the text before it can be masked by itself.
func (s *tokenSource) unfinishedAt(text string) int {
	offset := max(0, len(text)-longestSecretBytes)
	text = text[offset:]
	cut, spans := len(text), [][]int{}
	for _, one := range s.spellings() {
		cut = min(cut, startOfPrefix(text, one.text))
		for at := strings.LastIndex(text, one.text); at >= 0; at = strings.LastIndex(text[:at+len(one.text)-1], one.text) {
			spans = append(spans, []int{at, at + len(one.text)})
		}
	}
	for _, form := range secretForms {
		if cut = min(cut, startOfPrefix(text, form.start)); strings.Contains(text, form.start) {
			spans = append(spans, form.whole.FindAllStringIndex(text, -1)...)
			if found := form.unfinished.FindStringIndex(text); found != nil {
				cut = min(cut, found[0])
			}
		}
	}
	slices.SortFunc(spans, func(a, b []int) int { return b[0] - a[0] })
	for _, span := range spans {
		if span[0] < cut && cut < span[1] {
			cut = span[0]
		}
	}
	return offset + cut
}

// startOfPrefix returns the first position from which the rest of the text is a proper prefix of the secret.
func startOfPrefix(text, secret string) int {
	at := max(0, len(text)-len(secret)+1)
	for !strings.HasPrefix(secret, text[at:]) {
		at++
	}
	return at
}

// maskUnfinished masks the text from unfinishedAt on, when nothing more follows. It may be a secret that was cut off.
func (s *tokenSource) maskUnfinished(text string) string {
	hidden := s.mask(text)
	if public := publicStart.FindString(text); hidden == text && len(text)-len(public) >= revealingBytes {
		return public + masked
	}
	return hidden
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
