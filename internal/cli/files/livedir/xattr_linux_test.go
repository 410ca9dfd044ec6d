package livedir

import (
	"bytes"
	"os"
	"testing"

	"github.com/meshkv/meshkv/internal/base/posixacl"
)

func TestReplacedFileKeepsItsACL(t *testing.T) {
	b := newBed(t, picture{"key": "600 1"})
	if err := posixacl.GrantGroup(b.dir+"/key", os.Getegid(), 4); err != nil {
		t.Skip("SKIPPED, NOT TESTED:", err)
	}
	must(t, b.start(true))
	before := inspect(b.Dir.dir, "key").Xattrs[aclXattr]
	must(t, b.apply("a", picture{"key": "0 2"}))
	if after := inspect(b.Dir.dir, "key").Xattrs[aclXattr]; after == nil || !bytes.Equal(before, after) {
		t.Errorf("got the ACL %x, want %x", after, before)
	}
}
