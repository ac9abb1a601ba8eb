// Command sumdb exchanges logs with Holdfast, using the packages that Go uses to verify modules.
//
//	sumdb make > theirs.json   writes a log: signed checkpoints, and proofs between them
//	sumdb check < ours.json    verifies a log, and checks that altered copies fail
package main

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"strings"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"
)

const size = 40

// A Log is the JSON format that this program and Holdfast exchange.
type Log struct {
	LogKey, WitnessKey string
	Entries            []string
	// Checkpoints has a signed note for each log size, starting at 1.
	Checkpoints []string
	Inclusion   []Proof
	Consistency []Proof
}

// A Proof shows that the tree with Size entries includes entry number Of (for inclusion), or
// extends the tree with Of entries (for consistency).
type Proof struct {
	Of, Size int64
	Hashes   []tlog.Hash
}

func main() {
	if os.Args[1] == "make" {
		must(json.NewEncoder(os.Stdout).Encode(makeLog()))
		return
	}
	var log Log
	must(json.NewDecoder(os.Stdin).Decode(&log))
	fmt.Println(check(log))
}

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func makeLog() Log {
	logSecret, logKey, err := note.GenerateKey(rand.Reader, "go.example/log")
	must(err)
	signer, err := note.NewSigner(logSecret)
	must(err)
	public, secret, err := ed25519.GenerateKey(rand.Reader)
	must(err)
	w := witness{"go.example/witness", public, secret}
	log := Log{LogKey: logKey, WitnessKey: w.text()}
	var stored []tlog.Hash
	read := tlog.HashReaderFunc(func(indexes []int64) ([]tlog.Hash, error) {
		var found []tlog.Hash
		for _, i := range indexes {
			found = append(found, stored[i])
		}
		return found, nil
	})
	for n := int64(0); n < size; n++ {
		entry := fmt.Sprintf("entry %d of Go", n)
		hashes, err := tlog.StoredHashes(n, []byte(entry), read)
		must(err)
		stored = append(stored, hashes...)
		root, err := tlog.TreeHash(n+1, read)
		must(err)
		text := fmt.Sprintf("go.example/log\n%d\n%s\n", n+1, root)
		signed, err := note.Sign(&note.Note{Text: text}, signer, w)
		must(err)
		log.Entries = append(log.Entries, entry)
		log.Checkpoints = append(log.Checkpoints, string(signed))
		for of := int64(0); of <= n; of++ {
			inclusion, err := tlog.ProveRecord(n+1, of, read)
			must(err)
			log.Inclusion = append(log.Inclusion, Proof{of, n + 1, inclusion})
			consistency, err := tlog.ProveTree(n+1, of+1, read)
			must(err)
			log.Consistency = append(log.Consistency, Proof{of + 1, n + 1, consistency})
		}
	}
	return log
}

// check verifies a log and returns its number of proofs. It exits the process if any check fails.
func check(log Log) int {
	logVerifier, err := note.NewVerifier(log.LogKey)
	must(err)
	known := note.VerifierList(logVerifier, parseWitness(log.WitnessKey))
	roots := map[int64]tlog.Hash{}
	for _, signed := range log.Checkpoints {
		opened, err := note.Open([]byte(signed), known)
		must(err)
		if len(opened.Sigs) != 2 {
			must(fmt.Errorf("%d signatures hold, not 2", len(opened.Sigs)))
		}
		if _, err := note.Open([]byte(strings.Replace(signed, "\n", "x\n", 1)), known); err == nil {
			must(fmt.Errorf("an altered note passed"))
		}
		var n int64
		lines := strings.Split(opened.Text, "\n")
		_, err = fmt.Sscan(lines[1], &n)
		must(err)
		roots[n], err = tlog.ParseHash(lines[2])
		must(err)
	}
	for _, p := range log.Inclusion {
		leaf := tlog.RecordHash([]byte(log.Entries[p.Of]))
		must(tlog.CheckRecord(p.Hashes, p.Size, roots[p.Size], p.Of, leaf))
		if tlog.CheckRecord(p.Hashes, p.Size, roots[p.Size], p.Of, tlog.Hash{}) == nil {
			must(fmt.Errorf("another entry passed"))
		}
	}
	for _, p := range log.Consistency {
		must(tlog.CheckTree(p.Hashes, p.Size, roots[p.Size], p.Of, roots[p.Of]))
		if tlog.CheckTree(p.Hashes, p.Size, tlog.Hash{}, p.Of, roots[p.Of]) == nil {
			must(fmt.Errorf("another tree passed"))
		}
	}
	return len(log.Inclusion) + len(log.Consistency)
}

// A witness implements c2sp.org/tlog-cosignature, which Go's packages don't support.
type witness struct {
	name   string
	public ed25519.PublicKey
	secret ed25519.PrivateKey
}

func parseWitness(text string) witness {
	parts := strings.SplitN(text, "+", 3)
	key, err := base64.StdEncoding.DecodeString(parts[2])
	must(err)
	w := witness{name: parts[0], public: key[1:]}
	if w.text() != text {
		must(fmt.Errorf("%s is not %s", text, w.text()))
	}
	return w
}

func (w witness) typed() []byte { return append([]byte{4}, w.public...) }

func (w witness) text() string {
	return fmt.Sprintf("%s+%08x+%s", w.name, w.KeyHash(), base64.StdEncoding.EncodeToString(w.typed()))
}

func (w witness) Name() string { return w.name }

func (w witness) KeyHash() uint32 {
	hash := sha256.Sum256(append([]byte(w.name+"\n"), w.typed()...))
	return binary.BigEndian.Uint32(hash[:])
}

func (w witness) message(time uint64, text []byte) []byte {
	return append([]byte(fmt.Sprintf("cosignature/v1\ntime %d\n", time)), text...)
}

func (w witness) Sign(text []byte) ([]byte, error) {
	time := uint64(1679315147)
	signature := make([]byte, 8)
	binary.BigEndian.PutUint64(signature, time)
	return append(signature, ed25519.Sign(w.secret, w.message(time, text))...), nil
}

func (w witness) Verify(text, signature []byte) bool {
	if len(signature) != 72 {
		return false
	}
	time := binary.BigEndian.Uint64(signature)
	return ed25519.Verify(w.public, w.message(time, text), signature[8:])
}
