package raftsched

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	pb "raftsched/raftschedv1"
)

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %#v, want %#v", got, want)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func reads[T any](t *testing.T, stored string, encoding pb.ResultEncoding, want T) {
	t.Helper()
	equal(t, must(decode[T](encoded{[]byte(stored), encoding})), want)
}

func TestValuesAreReadByTheirEncoding(t *testing.T) {
	type name string
	reads(t, `"a"`, asJSON, "a")
	reads(t, `"a"`, asText, `"a"`)
	reads(t, `"a"`, unspecified, `"a"`)
	reads(t, `null`, asJSON, "null")
	reads(t, `"-_8="`, asJSONBytes, []byte{0xfb, 0xff})
	reads(t, `"aGk="`, asJSON, []byte(`"aGk="`))
	reads(t, `123`, asText, name("123"))
	reads(t, `"a"`, asText, name("a"))
	reads(t, `"a" b`, asText, name(`"a" b`))
	plain := "a"
	reads(t, `a`, asText, &plain)
	reads(t, `"a"`, asText, &plain)
	reads(t, `null`, asText, (*string)(nil))
	reads(t, ``, asText, (*string)(nil))
	reads(t, `123`, asText, 123)
	reads(t, "123\n", asText, json.Number("123"))
	reads(t, `123`, asText, any("123"))
	reads(t, `[a`, asText, any("[a"))
	reads(t, `[1]`, asText, any([]any{1.0}))
	reads(t, `123`, asText, json.RawMessage("123"))
	reads(t, `plain`, unspecified, any("plain"))
	reads(t, `{"A":1}`, asText, struct{ A int }{1})
	reads(t, `1970-01-01T00:00:00Z`, asText, time.Unix(0, 0).UTC())
	reads(t, string(must(encodeForDedup[any]("123")).bytes), unspecified, any("123"))
	equal(t, must(decodePayload[any]([]byte("123"), "text/plain")), any(123.0))
	equal(t, must(decodePayload[string]([]byte(`"a"`), "Application/LD+JSON; v=1")), "a")
}

func TestOnlyBytesAreReadAsBase64(t *testing.T) {
	type inner struct{ Digest, Text []byte }
	type outer struct {
		inner
		Text  string
		Parts map[string][]*[]byte `json:"p,omitempty"`
		ID    uint64
	}
	data := []byte{0xfb, 0xff}
	reads(t, `{"digest": "-_8=", "text": "-_8=", "p": {"-": ["-_8", "+/8=", null]}, "id": 9007199254740993, "x": 1}`, asJSON,
		outer{inner{Digest: data}, "-_8=", map[string][]*[]byte{"-": {&data, &data, nil}}, 9007199254740993})
	_, err := decode[outer](encoded{[]byte(`{"digest": "!"}`), asJSON})
	equal(t, err != nil, true)
}

func TestAValueThatJSONWouldChangeIsRefused(t *testing.T) {
	type hidden struct {
		Shown  int
		secret int
	}
	type tagged struct {
		hidden
		cache int `json:"-"`
		At    time.Time
		Job   *pb.Job
	}
	for _, value := range []any{hidden{secret: 1}, map[string]any{"a": []*tagged{{hidden: hidden{secret: 1}}}}, []string{"\xff"}} {
		_, err := encode(value)
		equal(t, err != nil, true)
	}
	must(encode(tagged{hidden{Shown: 1}, 2, time.Now(), &pb.Job{Id: 1}}))
	noon := time.Date(2027, 1, 8, 12, 0, 0, 0, must(time.LoadLocation("Europe/Berlin")))
	for _, value := range []any{noon, &noon, tagged{At: noon}, map[string]any{"at": []time.Time{noon}}} {
		_, err := encode(value)
		equal(t, strings.Contains(fmt.Sprint(err), "Europe/Berlin"), true)
	}
	must(encode([]any{noon.UTC(), noon.Local(), noon.In(must(time.LoadLocation("Asia/Tokyo"))), (*time.Time)(nil)}))
	_, err := decode[map[string]any](encoded{[]byte(`{"id": [9007199254740993]}`), asJSON})
	equal(t, err != nil, true)
	reads(t, `[9007199254740992, "9007199254740993", 0.12345678901234567, 123456789012345680000]`, asJSON,
		[]any{float64(1 << 53), "9007199254740993", 0.12345678901234567, 1.2345678901234568e20})
}

func TestHTMLIsEscapedOnlyWhereTheClusterComparesBytes(t *testing.T) {
	page := []string{"<&>"}
	equal(t, string(must(encodeResult(page, 7)).bytes), `["<&>"]`)
	equal(t, string(must(createRequest("a", page, nil)).Job.Payload), `["<&>"]`)
	equal(t, must(createRequest("a", page, []Option{RequestID("id")})).Job.Payload, must(json.Marshal(page)))
	large := []string{strings.Repeat("<", maxPayloadBytes/2)}
	equal(t, len(must(createRequest("a", large, []Option{RequestID("id")})).Job.Payload), maxPayloadBytes/2+len(`[""]`))
}

func TestASignalRepeatsOneWithEscapedHTML(t *testing.T) {
	ctx, client, page := t.Context(), testClient(t), []string{strings.Repeat("<", maxSmallResultBytes/2)}
	job := must(sample.Create(ctx, client, "", After(time.Hour))).Id
	equal(t, client.Signal(ctx, job, "large", page), nil)
	equal(t, client.Signal(ctx, job, "small", json.RawMessage(must(json.Marshal([]string{"<&>"})))), nil)
	equal(t, client.Signal(ctx, job, "small", []string{"<&>"}), nil)
}
