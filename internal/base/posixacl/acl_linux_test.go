package posixacl

import (
	"errors"
	"os"
	"slices"
	"testing"
)

// A grant keeps the mode and earlier grants, gives the owning group nothing, and can be repeated.
func TestGrantGroup(t *testing.T) {
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o710); err != nil {
		t.Fatal(err)
	}
	err := errors.Join(GrantGroup(dir, 7, 0o6), GrantGroup(dir, 4, 0o1), GrantGroup(dir, 4, 0o1))
	if errors.Is(err, errors.ErrUnsupported) {
		t.Skip("the temporary directory has no ACLs")
	} else if err != nil {
		t.Fatal(err)
	}
	want := []entry{{tagOwner, 7, noID}, {tagOwningGroup, 1, noID}, {tagGroup, 1, 4}, {tagGroup, 6, 7}, {tagMask, 7, noID}, {tagOther, 0, noID}}
	if got, err := read(dir); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}
