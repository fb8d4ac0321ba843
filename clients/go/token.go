package raftsched

import (
	"bytes"
	"cmp"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

// tokenSource supplies the token from the configuration or the environment, and reloads RAFTSCHED_TOKEN_FILE.
type tokenSource struct {
	path   string
	logger *slog.Logger

	mu    sync.Mutex
	token string
	read  time.Time
	// earlier holds the latest tokens that the file has replaced, which stay masked.
	earlier []string
	// spelled caches the result of spellings. It is nil after the token has changed.
	spelled []spelling
	// unreadable means that the last reload has failed, and that this has been logged.
	unreadable bool
}

func newTokenSource(given string, logger *slog.Logger) (source *tokenSource, err error) {
	variable, path := tokenVariable(), os.Getenv("RAFTSCHED_TOKEN_FILE")
	source = &tokenSource{token: strings.TrimSpace(cmp.Or(given, os.Getenv(variable))), read: time.Now(), logger: logger}
	if source.token == "" && path != "" {
		source.path = path
		source.token, err = readToken(path)
	} else if !isToken(source.token) {
		err = invalid("Token", "must be ASCII characters without spaces")
	} else if given == "" && path != "" {
		if inFile, err := readToken(path); err != nil || inFile != source.token {
			logger.Warn("RAFTSCHED_TOKEN_FILE is ignored, because " + variable + " is set too; unset one of them")
		}
	}
	return source, err
}

// tokenVariable returns the name of the variable that holds the access token. In the command of a shell job,
// RAFTSCHED_TOKEN holds the fencing token instead.
func tokenVariable() string {
	_, err := strconv.ParseUint(os.Getenv("RAFTSCHED_TOKEN"), 10, 64)
	if err == nil && os.Getenv("RAFTSCHED_EXECUTION_ID") != "" {
		return "RAFTSCHED_ACCESS_TOKEN"
	}
	return "RAFTSCHED_TOKEN"
}

// hasReplacement reports whether failure refuses the token sent, and the file now holds another.
func (s *tokenSource) hasReplacement(sent string, failure *Error) bool {
	if failure.Reason != ErrUnauthenticated && failure.Reason != ErrPermissionDenied {
		return false
	}
	s.mu.Lock()
	s.read = time.Time{}
	s.mu.Unlock()
	return s.get() != sent
}

// get returns the token, and reads its file at most once per second. It keeps the previous token if the file is
// unreadable or invalid, as it may be while it is being replaced.
func (s *tokenSource) get() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.path != "" && time.Since(s.read) >= time.Second {
		s.read = time.Now()
		token, err := readToken(s.path)
		if err != nil && !s.unreadable {
			s.logger.Warn("the token file cannot be reloaded, so the previous token stays in use", "error", err)
		}
		if s.unreadable = err != nil; err == nil && token != s.token {
			s.earlier = append(s.earlier[max(0, len(s.earlier)+1-maxEarlierTokens):], s.token)
			s.token, s.spelled = token, nil
		}
	}
	return s.token
}

func readToken(path string) (string, error) {
	content, err := readNamedFile("RAFTSCHED_TOKEN_FILE", path)
	if err != nil {
		return "", err
	}
	// UTF-16 without a byte order mark is often valid UTF-8, with a NUL beside each letter.
	if !utf8.Valid(content) || bytes.IndexByte(content, 0) >= 0 {
		return "", invalid("RAFTSCHED_TOKEN_FILE", "%s is not UTF-8 text; save as UTF-8", path)
	}
	words := tokenWords(strings.ReplaceAll(string(content), "\ufeff", ""))
	if len(words) == 0 {
		return "", invalid("RAFTSCHED_TOKEN_FILE", "names a file that is empty; it must hold one token")
	}
	if len(words) != 1 || !isToken(words[0]) {
		return "", invalid("RAFTSCHED_TOKEN_FILE", "must name a file that holds one token and nothing else")
	}
	return words[0], nil
}

// tokenWords returns the words of a token file outside its comments. A token may itself begin with "#", so "#text" is
// a comment only if some line does not begin with "#".
func tokenWords(text string) []string {
	var plain, marked []string
	for _, line := range strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == '\r' }) {
		switch words := strings.Fields(line); {
		case len(words) == 0 || words[0] == "#":
		case strings.HasPrefix(words[0], "#"):
			marked = append(marked, words...)
		default:
			plain = append(plain, words...)
		}
	}
	if len(plain) == 0 {
		return marked
	}
	return plain
}

func isToken(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
}
