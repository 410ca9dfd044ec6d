package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/bbolt"
)

// snapshotOf is a snapshot as 'etcdctl snapshot save' writes it, of these changes: a key without value is deleted, one with a
// lease has it behind a @. bench/etcd tries one of a real etcd.
func snapshotOf(t *testing.T, changes ...string) []byte {
	t.Helper()
	name := filepath.Join(t.TempDir(), "db")
	db, err := bbolt.Open(name, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		b, err := tx.CreateBucket([]byte("key"))
		for i, change := range changes {
			key, value, put := strings.Cut(change, "=")
			value, lease, leased := strings.Cut(value, "@")
			revision := append(binary.BigEndian.AppendUint64(nil, uint64(i+2)), "_\x00\x00\x00\x00\x00\x00\x00\x00"...)
			if !put {
				revision = append(revision, 't')
			}
			kv := append([]byte{1<<3 | 2, byte(len(key))}, key...)
			kv = append(kv, 2<<3, 2, 3<<3, 0xac, 2) // revisions
			if value != "" {
				kv = append(append(kv, 5<<3|2, byte(len(value))), value...)
			}
			if leased {
				kv = append(kv, 6<<3, lease[0])
			}
			if err == nil {
				err = b.Put(revision, kv)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	file, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	sum := sha256.Sum256(file)
	return append(file, sum[:]...)
}

func TestImportOfAnEtcdSnapshot(t *testing.T) {
	whole := snapshotOf(t, "b=1", "gone=1", "b=2", "gone", "a=", "leased=x@7", "back=1", "back", "back=2")
	damaged := bytes.Clone(whole)
	damaged[5000] ^= 1
	for _, c := range []struct {
		name string
		file []byte
		want string
	}{
		{"whole", whole, "a= b=2 back=2 "},
		{"damaged", damaged, "does not have its checksum"},
		{"cut off", whole[:len(whole)-100], "take it with 'etcdctl snapshot save'"},
		{"without checksum", whole[:len(whole)-sha256.Size], "take it with 'etcdctl snapshot save'"},
		{"no key", snapshotOf(t), "it is empty"},
	} {
		for _, stdin := range []bool{false, true} {
			var stderr bytes.Buffer
			a, name := newApp(bytes.NewReader(c.file), nil, &stderr, nil), "-"
			if !stdin {
				name = writeFile(t, string(c.file))
			}
			got := ""
			if e, err := a.openExports(name, false); err != nil {
				got = err.Error()
			} else {
				for k, err := range e.parts[0].keys() {
					if err != nil {
						t.Fatal(err)
					}
					got += fmt.Sprintf("%s=%s ", k.key, k.parts[0].Value)
				}
				e.close()
				if !strings.Contains(stderr.String(), "lease are left out: 1") {
					t.Errorf("%s: nothing says what was left out: %s", c.name, stderr.String())
				}
			}
			if !strings.Contains(got, c.want) {
				t.Errorf("%s, stdin %v: got %s, want %s", c.name, stdin, got, c.want)
			}
		}
	}
}
