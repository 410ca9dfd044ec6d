package transfer

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/format/display"
)

// An export consists of JSON lines: a header, the changes that recreate the keys in
// byte order of the key, and a trailer with the checksum of all preceding lines. A file
// may contain several exports in a row.

const (
	// exportFormat needs a new number for any new setting, verb or field of a change, because import
	// rejects those. It ignores other fields of the header. Version 0.5 reads no other number, so write
	// the new one only for an export that needs it.
	exportFormat = "meshkv-export/1"
	// maxExportRecord limits the size of an input record. It allows for a key and the
	// largest value (1.5 MiB), even if JSON escapes every byte as six bytes, such as
	// \u0000.
	maxExportRecord = 10 << 20
	// maxExportLine limits the length of a line. It is larger than maxExportRecord,
	// because writeRecord encodes records in base64.
	maxExportLine = 2 * maxExportRecord
)

type exportHeader struct {
	Format   string    `json:"format"`
	Keyspace string    `json:"keyspace"`
	Node     string    `json:"node"`
	At       time.Time `json:"at"`
	Partial  bool      `json:"partial,omitempty"` // keys that cannot be imported were skipped

	// Only ExportAll writes the whole description and the pools, and only ImportAll applies them.
	// Every export of a whole keyspace names the Consul prefixes whose keys it lacks, or serves.
	describe.Description
	Pools []describe.Pool `json:"pools,omitempty"`
}

type exportTrailer struct {
	Keys   int    `json:"keys"`
	SHA256 string `json:"sha256"`
}

// An exportLine is a line after the header: either the trailer (End) or a change. A
// change has the format of POST /v1/update, but with an absolute expiry time instead of
// a TTL.
type exportLine struct {
	Verb     string         `json:"verb,omitempty"`
	Key      string         `json:"key,omitempty"`
	KeyB64   []byte         `json:"key_b64,omitempty"`
	Path     []string       `json:"path,omitempty"`
	PathB64  [][]byte       `json:"path_b64,omitempty"`
	Value    string         `json:"value,omitempty"`
	ValueB64 []byte         `json:"value_b64,omitempty"`
	N        int64          `json:"n,omitempty"`
	Expires  *time.Time     `json:"expires,omitempty"`
	Flags    uint64         `json:"flags,omitempty"`
	End      *exportTrailer `json:"end,omitempty"`
}

func lineOf(p *bulk.KeyChange) (l exportLine) {
	l.Verb, l.N, l.Flags = p.Verb.String(), p.N, p.Flags
	if l.Key = p.Key; !utf8.ValidString(p.Key) {
		l.Key, l.KeyB64 = "", []byte(p.Key)
	}
	if l.Path = p.Path; !utf8.ValidString(strings.Join(p.Path, "/")) {
		l.Path = nil
		for _, f := range p.Path {
			l.PathB64 = append(l.PathB64, []byte(f))
		}
	}
	if utf8.Valid(p.Value) {
		l.Value = string(p.Value)
	} else {
		l.ValueB64 = p.Value
	}
	if !p.Expires.IsZero() {
		at := p.Expires.UTC()
		l.Expires = &at
	}
	return l
}

func (l *exportLine) change() (p bulk.KeyChange, err error) {
	if p.Verb, err = client.ParseVerb(l.Verb); err != nil {
		return p, err
	}
	p.Key, p.Path, p.N, p.Flags = l.Key+string(l.KeyB64), l.Path, l.N, l.Flags
	for _, f := range l.PathB64 {
		p.Path = append(p.Path, string(f))
	}
	if l.Value != "" || l.ValueB64 != nil {
		p.Value = append([]byte(l.Value), l.ValueB64...)
	}
	if l.Expires != nil {
		p.Expires = *l.Expires
	}
	if len(p.Key) > client.MaxStrongKey {
		return p, fmt.Errorf("the key has %d bytes, but strong keyspaces accept at most %d, and eventual ones %d", len(p.Key), client.MaxStrongKey, client.MaxKey)
	}
	checked := p.Change
	checked.Key = p.Key[:min(len(p.Key), client.MaxKey)] // importRules.check applies the keyspace's own limit
	if err = client.CheckChanges([]client.Change{checked}); errors.Is(err, client.ErrUpdateSize) {
		err = nil // ignore the size limit of an update, because values of strong keyspaces may be larger
	}
	return p, err
}

// An exportWriter writes one export and computes its checksum.
type exportWriter struct {
	w       io.Writer
	sum     hash.Hash // SHA-256 of all lines before the trailer
	trailer exportTrailer
}

func newExportWriter(w io.Writer, head exportHeader) (*exportWriter, error) {
	e := &exportWriter{w: w, sum: sha256.New()}
	return e, e.line(head)
}

func (e *exportWriter) line(v any) error { return display.WriteJSON(io.MultiWriter(e.w, e.sum), v) }

func (e *exportWriter) add(k *bulk.KeyState) error {
	if len(k.Changes) > 0 {
		e.trailer.Keys++
	}
	for i := range k.Changes {
		if err := e.line(lineOf(&k.Changes[i])); err != nil {
			return err
		}
	}
	return nil
}

func (e *exportWriter) close() error {
	e.trailer.SHA256 = hex.EncodeToString(e.sum.Sum(nil))
	return display.WriteJSON(e.w, exportLine{End: &e.trailer})
}
