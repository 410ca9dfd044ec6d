package kvfile

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/meshkv/meshkv/internal/base/textfile"
)

// maxText limits the size of files that are read into memory.
const maxText = 1 << 30

const byteOrderMark = "\ufeff"

// backupHeader matches the first line of a file that "meshkv backup" has written.
var backupHeader = regexp.MustCompile(`^meshkv-backup/[0-9]+\n`)

// OpenText returns the contents of a file as UTF-8 without a byte order mark. It converts UTF-16, and rejects the binary formats
// that are commonly mistaken for text.
func OpenText(file io.ReaderAt) (*io.SectionReader, error) {
	buf := make([]byte, 32)
	n, err := file.ReadAt(buf, 0)
	if err != nil && err != io.EOF {
		return nil, err
	}
	from := func(offset int64) *io.SectionReader { return io.NewSectionReader(file, offset, math.MaxInt64-offset) }
	has := func(magic string) bool { return bytes.HasPrefix(buf[:n], []byte(magic)) }
	switch {
	case has(byteOrderMark):
		return from(int64(len(byteOrderMark))), nil
	case has("\xff\xfe"), has("\xfe\xff"), has("\x00\x00\xfe\xff"):
		text, err := readAll(from(0))
		if err == nil {
			text, err = textfile.Decode(text)
		}
		return io.NewSectionReader(bytes.NewReader(text), 0, int64(len(text))), err
	case backupHeader.Match(buf[:n]):
		return nil, errors.New(`the file is a backup, not an export; load it with "meshkv restore FILE --keyspaces KEYSPACE"`)
	case isConsulSnapshot(from(0), has("\x1f\x8b")):
		return nil, errors.New(`the file is a Consul snapshot, which meshkv cannot read; import the output of "consul kv export" instead`)
	case textfile.IsCompressed(buf[:n]):
		return nil, errors.New("the file is compressed; decompress it first, or pipe it in, as in: zcat FILE | meshkv import KEYSPACE -")
	case has("PK\x03\x04"), has("\xd0\xcf\x11\xe0"):
		return nil, errors.New(`the file is a spreadsheet or a ZIP archive; save the sheet as "CSV UTF-8", or unpack the archive`)
	}
	return from(0), nil
}

func readAll(r io.Reader) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, maxText+1))
	if err == nil && len(text) > maxText {
		err = fmt.Errorf("the file is larger than %d MiB; split it, or convert it to JSON lines in UTF-8", maxText>>20)
	}
	return text, err
}

// isConsulSnapshot reports whether r is a tar archive that starts like those of "consul snapshot save".
func isConsulSnapshot(r io.Reader, gzipped bool) bool {
	if gzipped {
		var err error
		if r, err = gzip.NewReader(r); err != nil {
			return false
		}
	}
	const firstFile = "meta.json\x00" // a tar header starts with the name
	start := make([]byte, len(firstFile))
	_, err := io.ReadFull(r, start)
	return err == nil && string(start) == firstFile
}

// readLines splits text at LF, CRLF or CR.
func readLines(r io.Reader) ([]string, error) {
	text, err := readAll(r)
	if err != nil {
		return nil, err
	}
	// CR CR LF results from writing CRLF to a text-mode file on Windows. Ctrl-Z is the end-of-file mark of DOS.
	all := strings.NewReplacer("\r\r\n", "\n", "\r\n", "\n", "\r", "\n").Replace(strings.TrimSuffix(string(text), "\x1a"))
	lines := strings.Split(all, "\n")
	for i, line := range lines {
		switch {
		case strings.Contains(line, "\x00"):
			return nil, atLine(i+1, errZeroByte)
		case !utf8.ValidString(line):
			return nil, atLine(i+1, errors.New(`invalid UTF-8; save the file as UTF-8, which spreadsheets call "CSV UTF-8"`))
		}
		lines[i] = strings.TrimPrefix(line, byteOrderMark) // each of several concatenated files may have a byte order mark
	}
	return lines, nil
}

var errZeroByte = errors.New(`found a zero byte, so the file is binary, or UTF-16 without a byte order mark; save text as UTF-8`)
