package raftsched

import (
	"cmp"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

// tokenSource supplies the token from the configuration or the environment, and reloads RAFTSCHED_TOKEN_FILE.
type tokenSource struct {
	path string

	mu    sync.Mutex
	token string
	read  time.Time
}

func newTokenSource(given string) (source *tokenSource, err error) {
	variable, path := tokenVariable(), os.Getenv("RAFTSCHED_TOKEN_FILE")
	source = &tokenSource{token: strings.TrimSpace(cmp.Or(given, os.Getenv(variable))), read: time.Now()}
	if source.token == "" && path != "" {
		source.path = path
		source.token, err = readToken(path)
	} else if !isToken(source.token) {
		err = invalid("Token", "must be ASCII characters without spaces")
	} else if given == "" && path != "" {
		if inFile, err := readToken(path); err != nil || inFile != source.token {
			slog.Warn("RAFTSCHED_TOKEN_FILE is ignored, because " + variable + " is set too; unset one of them")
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
		if token, err := readToken(s.path); err == nil {
			s.token = token
		}
	}
	return s.token
}

func readToken(path string) (string, error) {
	content, err := readNamedFile("RAFTSCHED_TOKEN_FILE", path)
	if err != nil {
		return "", err
	}
	var words []string
	for line := range strings.Lines(strings.TrimPrefix(string(content), "\ufeff")) {
		if found := strings.Fields(line); len(found) > 0 && found[0] != "#" {
			words = append(words, found...)
		}
	}
	if len(words) != 1 || !isToken(words[0]) {
		return "", invalid("RAFTSCHED_TOKEN_FILE", "must name a file that holds one token and nothing else")
	}
	return words[0], nil
}

func isToken(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
}
