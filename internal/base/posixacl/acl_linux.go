// Package posixacl edits the POSIX access control lists of files on Linux.
package posixacl

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
)

// The kernel stores an ACL in an extended attribute: a version, followed by entries sorted by tag and ID, all in little-endian byte
// order. See include/uapi/linux/posix_acl_xattr.h.
const (
	attribute = "system.posix_acl_access"
	version   = 2
	maxSize   = 64 << 10

	tagOwner       = 0x01
	tagOwningGroup = 0x04
	tagGroup       = 0x08
	tagMask        = 0x10
	tagOther       = 0x20
	noID           = 1<<32 - 1
)

type entry struct {
	Tag, Perm uint16
	ID        uint32
}

// GrantGroup adds the permissions perm (three rwx bits) for a group to a file, like "setfacl -m g:GID:PERM". The caller must own the
// file, but need not belong to the group. The error matches errors.ErrUnsupported if the file system has no ACLs.
func GrantGroup(path string, gid int, perm os.FileMode) error {
	entries, err := read(path)
	if err != nil {
		return fmt.Errorf("read the ACL of %s: %w", path, err)
	}
	for _, want := range []entry{{tagGroup, uint16(perm), uint32(gid)}, {tagMask, uint16(perm), noID}} {
		if i, found := slices.BinarySearchFunc(entries, want, compare); found {
			entries[i].Perm |= want.Perm
		} else {
			entries = slices.Insert(entries, i, want)
		}
	}
	value, err := binary.Append(binary.LittleEndian.AppendUint32(nil, version), binary.LittleEndian, entries)
	if err == nil {
		err = syscall.Setxattr(path, attribute, value, 0)
	}
	if err != nil {
		return fmt.Errorf("write the ACL of %s: %w", path, err)
	}
	return nil
}

func compare(a, b entry) int { return cmp.Or(cmp.Compare(a.Tag, b.Tag), cmp.Compare(a.ID, b.ID)) }

// read returns the sorted ACL of a file, or the equivalent of its mode if it has none.
func read(path string) ([]entry, error) {
	value := make([]byte, maxSize)
	n, err := syscall.Getxattr(path, attribute, value)
	if errors.Is(err, syscall.ENODATA) {
		info, err := os.Stat(path)
		if err != nil {
			return nil, err
		}
		mode := uint16(info.Mode().Perm())
		return []entry{{tagOwner, mode >> 6, noID}, {tagOwningGroup, mode >> 3 & 7, noID}, {tagMask, mode >> 3 & 7, noID}, {tagOther, mode & 7, noID}}, nil
	}
	if err != nil {
		return nil, err
	}
	if n < 4 || binary.LittleEndian.Uint32(value) != version {
		return nil, errors.New("the file's POSIX ACL has an unknown format")
	}
	entries := make([]entry, (n-4)/binary.Size(entry{}))
	_, err = binary.Decode(value[4:n], binary.LittleEndian, entries)
	slices.SortFunc(entries, compare)
	return entries, err
}
