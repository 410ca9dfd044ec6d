package doctor

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/format/display"
)

// An archive is a gzipped tar file that is flushed after each entry, so that it is
// readable even if it is never closed. It is safe for concurrent use.
type archive struct {
	dir     string
	created time.Time

	mu      sync.Mutex // protects the fields below
	gz      *gzip.Writer
	tar     *tar.Writer
	files   int
	missing []string
	err     error // first write error; nothing is written after it
}

func newArchive(w io.Writer, dir string, now time.Time) *archive {
	gz := gzip.NewWriter(w)
	return &archive{dir: dir, created: now, gz: gz, tar: tar.NewWriter(gz)}
}

// add adds a file to the archive, with tokens redacted from text files. If err is not
// nil, it records the file as missing instead.
func (p *archive) add(name string, text []byte, err error) {
	if err != nil {
		p.addMissing(name, err)
		return
	}
	if strings.HasSuffix(name, ".txt") || strings.HasSuffix(name, ".json") || strings.HasSuffix(name, ".toml") {
		text = display.RedactTokens(text)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.write(name, text)
}

// write appends a file to the archive. p.mu must be held.
func (p *archive) write(name string, text []byte) {
	if p.err != nil {
		return
	}
	p.err = p.tar.WriteHeader(&tar.Header{Name: path.Join(p.dir, name), Mode: 0o600, Size: int64(len(text)), ModTime: p.created})
	if p.err == nil {
		_, p.err = p.tar.Write(text)
	}
	if p.err = errors.Join(p.err, p.tar.Flush(), p.gz.Flush()); p.err == nil { // flush, so that the file survives an interruption
		p.files++
	}
}

func (p *archive) addJSON(name string, v any) {
	var b bytes.Buffer
	err := display.WriteJSON(&b, v)
	p.add(name, b.Bytes(), err)
}

// addMissing records in missing.txt that name could not be collected. It does nothing
// if err is nil.
func (p *archive) addMissing(name string, err error) {
	if err == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.missing = append(p.missing, name+": "+display.OneLine(err.Error()))
}

// close writes missing.txt if needed, finishes the archive, and returns the number of
// files in it.
func (p *archive) close() (files int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.missing) > 0 {
		p.write("missing.txt", display.RedactTokens([]byte(strings.Join(p.missing, "\n")+"\n")))
	}
	return p.files, errors.Join(p.err, p.tar.Close(), p.gz.Close())
}
