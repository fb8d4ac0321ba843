package raftsched

import (
	"io"
	"log/slog"
	"strings"
	"sync"
	"unicode/utf8"

	pb "raftsched/raftschedv1"
)

const (
	// The worker keeps this much of the beginning and of the end of an output (rule W56).
	outputHeadBytes = 16 << 10
	outputTailBytes = 48 << 10
	// A large write is processed in pieces of this size, so that it is never copied whole.
	outputPieceBytes = 32 << 10
	checkpointBytes  = 4 << 10
	minChunkBytes    = 1 << 10
	maxChunkBytes    = 64 << 10
)

// Output returns a writer for the attempt's output. Viewers see the text while the handler runs. If the attempt fails
// or is stopped, the cluster keeps its first 16 KiB and its last 48 KiB; see also [Execution.KeepSuccessOutput].
//
// Several goroutines may write at once. A write never fails, and never waits for the cluster. Secrets are masked as in
// errors, and invalid UTF-8 is replaced. What is written after the handler and its middleware have returned is dropped.
func (e *Execution) Output() io.Writer { return e.ensureOutput() }

// Logger returns a logger that writes lines of text to [Execution.Output], and nowhere else.
func (e *Execution) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(e.Output(), nil)) }

// KeepSuccessOutput makes the cluster keep this attempt's output even if it succeeds. Call it in middleware to keep
// the output of all handlers.
func (e *Execution) KeepSuccessOutput() { e.keepsSuccessOutput.Store(true) }

// noOutput stands for the output of every attempt that has ended without asking for a writer.
var noOutput = &output{ended: true}

func (e *Execution) ensureOutput() *output {
	if e.output.Load() == nil {
		e.output.CompareAndSwap(nil, &output{tokens: e.client.config.tokens})
	}
	return e.output.Load()
}

func (e *Execution) endOutput() {
	if !e.output.CompareAndSwap(nil, noOutput) {
		e.output.Load().end()
	}
}

// writtenOutput returns the attempt's output, or nil if it has none so far.
func (e *Execution) writtenOutput() *output {
	if o := e.output.Load(); o != nil && o != noOutput && o.length() > 0 {
		return o
	}
	return nil
}

// output holds both ends of what a handler has written. Offsets count the bytes of the masked text.
type output struct {
	tokens *tokenSource
	// writing is held for a whole write, so that concurrent writes do not mix. It guards held, which is the end of the
	// input that may yet become a secret or a character.
	writing sync.Mutex
	held    string

	// mu is held only for a piece, so that a long write does not hold up the session.
	mu sync.Mutex
	// text is valid UTF-8. It has the first headEnd bytes of the output, and then all from the offset headEnd+dropped.
	// headEnd is 0 until the output exceeds the size of both ends together.
	text             []byte
	headEnd, dropped int64
	// ended is changed under both locks.
	ended bool
}

func (o *output) Write(data []byte) (int, error) {
	o.writing.Lock()
	defer o.writing.Unlock()
	for rest := data; len(rest) > 0 && !o.ended; {
		size := min(len(rest), outputPieceBytes)
		text := o.held + string(rest[:size])
		cut := o.tokens.unfinishedAt(text[:wholeCharacters(text)])
		o.add(o.tokens.mask(text[:cut]), false)
		o.held, rest = strings.Clone(text[cut:]), rest[size:]
	}
	return len(data), nil
}

// wholeCharacters returns the length of the text without an incomplete last character.
func wholeCharacters(text string) int {
	for at := len(text) - 1; at >= max(0, len(text)-utf8.UTFMax); at-- {
		if utf8.RuneStart(text[at]) && !utf8.FullRuneInString(text[at:]) {
			return at
		}
	}
	return len(text)
}

func (o *output) end() {
	o.writing.Lock()
	defer o.writing.Unlock()
	if !o.ended {
		o.add(o.tokens.maskUnfinished(o.held), true)
		o.held = ""
	}
}

func (o *output) add(text string, isLast bool) {
	text = strings.ToValidUTF8(text, "\uFFFD")
	o.mu.Lock()
	defer o.mu.Unlock()
	o.text, o.ended = append(o.text, text...), isLast
	if o.headEnd == 0 && o.size() > outputHeadBytes+outputTailBytes {
		o.headEnd = o.boundary(outputHeadBytes, -1)
	}
	// Waiting for twice the tail keeps the copying proportional to the input.
	if len(o.text) > outputHeadBytes+2*outputTailBytes {
		start := o.tailStart()
		o.text = append(o.text[:o.headEnd], o.text[o.index(start):]...)
		o.dropped = start - o.headEnd
	}
}

func (o *output) length() int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.size()
}

// chunk responds to a viewer's request (rule W57).
func (o *output) chunk(request *pb.OutputRequest) *pb.OutputChunk {
	o.mu.Lock()
	defer o.mu.Unlock()
	most := int64(min(max(request.MaxBytes, minChunkBytes), maxChunkBytes))
	start, end := int64(min(request.Offset, uint64(o.size()))), o.size()
	switch {
	case request.FromEnd:
		start = o.startOfLast(most)
	case start < o.headEnd && o.boundary(start, 1) < o.headEnd:
		start, end = o.boundary(start, 1), o.headEnd
	default:
		start = o.startOfLast(end - start)
	}
	if start+most < end {
		end = o.boundary(start+most, -1)
	}
	return &pb.OutputChunk{
		Request: request.Request, IsKnown: true, Offset: uint64(start), Text: o.between(start, end),
		Size: uint64(o.size()), HasEnded: o.ended,
	}
}

// note returns the output so far as a checkpoint or as a final note.
func (o *output) note(kind pb.OutputKind) *pb.Note {
	o.mu.Lock()
	defer o.mu.Unlock()
	size := o.size()
	if kind == pb.OutputKind_OUTPUT_KIND_CHECKPOINT {
		start := o.startOfLast(checkpointBytes)
		return &pb.Note{OutputKind: kind, OmittedBytes: uint64(start), Output: o.between(start, size)}
	}
	start := o.tailStart()
	return &pb.Note{
		OutputKind: kind, OutputHead: o.between(0, o.headEnd), OmittedBytes: uint64(start - o.headEnd),
		Output: o.between(start, size),
	}
}

// The remaining methods need mu. Their arguments are offsets of bytes that text still has.

func (o *output) size() int64 { return int64(len(o.text)) + o.dropped }

func (o *output) index(offset int64) int64 {
	if offset < o.headEnd {
		return offset
	}
	return offset - o.dropped
}

func (o *output) between(start, end int64) string {
	return string(o.text[o.index(start):][:end-start])
}

// boundary returns the nearest offset between two characters, in the direction -1 or 1.
func (o *output) boundary(offset, direction int64) int64 {
	for at := o.index(offset); at < int64(len(o.text)) && !utf8.RuneStart(o.text[at]); at += direction {
		offset += direction
	}
	return offset
}

// tailStart returns the offset from which the output is kept without a gap.
func (o *output) tailStart() int64 {
	if o.headEnd == 0 {
		return 0
	}
	return o.boundary(max(o.size()-outputTailBytes, o.headEnd+o.dropped), 1)
}

// startOfLast returns the offset of the last bytes, or of fewer if the gap or a character is in the way.
func (o *output) startOfLast(bytes int64) int64 {
	return o.boundary(max(o.size()-bytes, o.tailStart()), 1)
}
