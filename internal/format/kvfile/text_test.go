package kvfile

import (
	"bytes"
	"compress/gzip"
	"strings"
	"testing"
)

func TestConsulSnapshotIsNamed(t *testing.T) {
	archive := []byte("meta.json\x00\x00\x00")
	var snapshot bytes.Buffer
	w := gzip.NewWriter(&snapshot)
	w.Write(archive)
	w.Close()
	for _, file := range [][]byte{snapshot.Bytes(), archive} {
		if _, err := OpenText(bytes.NewReader(file)); err == nil || !strings.Contains(err.Error(), "consul kv export") {
			t.Errorf("%q: got %v", file, err)
		}
	}
}

func TestBackupIsRecognized(t *testing.T) {
	if _, err := OpenText(strings.NewReader("meshkv-backup/3\n\xab\x00")); err == nil || !strings.Contains(err.Error(), "is a backup") {
		t.Errorf("got %v, want an error that names the format", err)
	}
	if _, err := OpenText(strings.NewReader("meshkv-backup/3=daily\n")); err != nil {
		t.Errorf("a key that resembles the header: %v", err)
	}
}
