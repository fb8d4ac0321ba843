package raftsched

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	pb "raftsched/raftschedv1"
)

func TestOutputDoesNotDependOnWhereWritesEnd(t *testing.T) {
	digits := strings.Repeat("a1", 20)
	key := "-----BEGIN RSA PRIVATE KEY-----\n" + digits + "\n" + digits + "\nab==\n-----END RSA PRIVATE KEY-----"
	for written, want := range map[string]string{
		"é€😀 own/worker own%2Fworker.":              "é€😀 *** ***.",
		"rst_" + digits + " whsec_" + digits + "==": "*** ***",
		"a\n" + key + "\nb":                         "a\n***\nb",
		"rst_12 -----BEGIN X----- or":               "rst_12 -----BEGIN X----- or",
		"cut own/worke":                             "cut ***",
		"a\xffb\xe2":                                "a\uFFFDb\uFFFD",
	} {
		for size := 1; size <= len(written); size++ {
			o := &output{tokens: &tokenSource{token: "own/worker"}}
			for at := 0; at < len(written); at += size {
				io.WriteString(o, written[at:min(at+size, len(written))])
			}
			o.end()
			equal(t, string(o.text), want)
		}
	}
}

func TestChunksAndNotesAreWholeCharactersAtTheirOffsets(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 10 {
		o, whole := &output{tokens: &tokenSource{}}, ""
		for range 40 {
			text := strings.Repeat([]string{"a", "é", "€", "😀"}[random.IntN(4)], 1+random.IntN(5000))
			io.WriteString(o, text)
			whole += text
			for _, offset := range []int{0, outputHeadBytes - random.IntN(5), random.IntN(len(whole)), len(whole) + 1} {
				request := &pb.OutputRequest{Offset: uint64(offset), MaxBytes: 1024 + random.Uint32N(63<<10), FromEnd: random.IntN(4) == 0}
				chunk := o.chunk(request)
				equal(t, utf8.ValidString(chunk.Text) && strings.HasPrefix(whole[chunk.Offset:], chunk.Text), true)
				equal(t, len(chunk.Text) <= int(request.MaxBytes) && (chunk.Text != "" || int(chunk.Offset) == len(whole)), true)
			}
			note := o.note(pb.OutputKind_OUTPUT_KIND_FINAL)
			equal(t, utf8.ValidString(note.OutputHead) && strings.HasPrefix(whole, note.OutputHead), true)
			equal(t, utf8.ValidString(note.Output) && whole[len(note.OutputHead)+int(note.OmittedBytes):] == note.Output, true)
		}
	}
}

func TestAFloodFromManyGoroutinesKeepsItsLinesInBoundedMemory(t *testing.T) {
	var writer io.Writer
	h := harnessOf(func(_ context.Context, e *Execution, _ string) (string, error) {
		var writers sync.WaitGroup
		for i := range 8 {
			writers.Go(func() {
				for range 2000 {
					fmt.Fprintln(e.Output(), strings.Repeat(fmt.Sprint(i), 1023))
				}
			})
		}
		writers.Wait()
		writer = e.Output()
		e.Logger().Info("done", "writers", 8)
		return "", nil
	})
	must(sample.Test(t.Context(), h, ""))
	equal(t, must(io.WriteString(writer, "too late")), 8)
	equal(t, strings.HasSuffix(h.Output(), "msg=done writers=8\n") && strings.Contains(h.Output(), " bytes omitted]\n"), true)
	for line := range strings.Lines(h.Output()[:outputHeadBytes]) {
		equal(t, strings.Count(line, line[:1]), 1023)
	}
	equal(t, cap(writer.(*output).text) < 256<<10, true)
}

func TestCheckpointsTakeTurnsAndDoNotPileUp(t *testing.T) {
	s := newSession(t.Context(), Worker{}, &Client{config: Config{tokens: &tokenSource{}}})
	s.validUntil = never
	var all []*lease
	for id := range uint64(8) {
		l := &lease{Execution: &Execution{ID: id, client: s.client}, began: time.Now().Add(time.Duration(id)*time.Second - time.Hour)}
		fmt.Fprintln(l.Output(), id)
		all = append(all, l)
	}
	queuedAt := func(now time.Duration) (ids []uint64) {
		s.queueCheckpoints(all, now)
		for _, r := range s.unsent.reports {
			ids = append(ids, r.lease.ID)
		}
		return ids
	}
	equal(t, queuedAt(0), []uint64{0, 1, 2, 3, 4})
	equal(t, queuedAt(time.Hour), []uint64{0, 1, 2, 3, 4})
	s.unsent = reportQueue{}
	equal(t, queuedAt(time.Second), nil)
	equal(t, queuedAt(4*time.Second), []uint64{5, 6})
}
