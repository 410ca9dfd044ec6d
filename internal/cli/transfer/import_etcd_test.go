package transfer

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

	"github.com/meshkv/meshkv/internal/backup/bulk"
)

// snapshotOf builds a file in the format of "etcdctl snapshot save" from a list of
// changes. A key without a value is a deletion, and a lease follows an @. compat/etcd
// tests with a snapshot of a real etcd.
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
			kv = append(kv, 2<<3, 2, 3<<3, 0xac, 2) // the create and mod revision fields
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
	complete := snapshotOf(t, "b=1", "gone=1", "b=2", "gone", "a=", "leased=x@7", "back=1", "back", "back=2")
	damaged := bytes.Clone(complete)
	damaged[5000] ^= 1
	for _, c := range []struct {
		name string
		file []byte
		want string
	}{
		{"whole", complete, "a= b=2 back=2 "},
		{"damaged", damaged, "does not match its checksum"},
		{"truncated", complete[:len(complete)-100], "create a snapshot with 'etcdctl snapshot save'"},
		{"without checksum", complete[:len(complete)-sha256.Size], "create a snapshot with 'etcdctl snapshot save'"},
		{"no key", snapshotOf(t), "it is empty"},
	} {
		for _, in := range inputs(t, string(c.file)) {
			var stderr bytes.Buffer
			got := ""
			if e, err := (&Client{Reporter: bulk.Reporter{Messages: &stderr}}).openImport(in, &ImportOptions{}); err != nil {
				got = err.Error()
			} else {
				for k, err := range e.sections[0].keys() {
					if err != nil {
						t.Fatal(err)
					}
					got += fmt.Sprintf("%s=%s ", k.Key, k.Changes[0].Value)
				}
				e.close()
				if !strings.Contains(stderr.String(), "attached to a lease: 1") {
					t.Errorf("%s: no message about the skipped keys: %s", c.name, stderr.String())
				}
			}
			if !strings.Contains(got, c.want) {
				t.Errorf("%s, from %s: got %s, want %s", c.name, in.Name(), got, c.want)
			}
		}
	}
}
