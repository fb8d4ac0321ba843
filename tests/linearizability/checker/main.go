// Checker checks a history with Porcupine, and prints the verdict as JSON.
//
//	checker [-limit DURATION] HISTORY PICTURE
//
// PICTURE gets Porcupine's visualisation of the first rejected part. The exit code is 0 whenever there is a verdict.
package main

import (
	"encoding/json"
	"flag"
	"log"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

type verdict struct {
	// The number of parts that Porcupine found linearizable.
	Accepted int      `json:"accepted"`
	Rejected []string `json:"rejected"`
	// The part at which Porcupine ran out of time. Later parts were not checked.
	Undecided string `json:"undecided"`
}

// check checks one part at a time. Model.Partition would search all parts at once, and not name the failing part.
func check(parts []*part, limit time.Duration, picture string) (verdict, error) {
	found := verdict{Rejected: []string{}}
	for _, p := range parts {
		result, info := porcupine.CheckOperationsVerbose(*p.model, p.operations, limit)
		switch result {
		case porcupine.Ok:
			found.Accepted++
		case porcupine.Illegal:
			found.Rejected = append(found.Rejected, p.name)
			if len(found.Rejected) == 1 {
				if err := porcupine.VisualizePath(*p.model, info, picture); err != nil {
					return found, err
				}
			}
		default:
			found.Undecided = p.name
			return found, nil
		}
	}
	return found, nil
}

func main() {
	log.SetFlags(0)
	limit := flag.Duration("limit", 10*time.Second, "the longest search in one part, which also bounds the memory")
	flag.Parse()
	if flag.NArg() != 2 {
		log.Fatal("usage: checker [-limit DURATION] HISTORY PICTURE")
	}
	calls, err := readHistory(flag.Arg(0))
	if err != nil {
		log.Fatal(err)
	}
	found, err := check(divide(calls), *limit, flag.Arg(1))
	if err != nil {
		log.Fatal(err)
	}
	if err := json.NewEncoder(os.Stdout).Encode(found); err != nil {
		log.Fatal(err)
	}
}
