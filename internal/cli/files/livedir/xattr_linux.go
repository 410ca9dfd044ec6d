package livedir

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

const aclXattr, labelXattr = "system.posix_acl_access", "security.selinux"

// readXattrs returns a file's ACL and SELinux label. With an ACL, the group bits of the mode are
// only a mask, so a copy of the mode alone would give the owning group access.
func readXattrs(f *os.File) (map[string][]byte, error) {
	attrs := make(map[string][]byte)
	for _, name := range []string{aclXattr, labelXattr} {
		size, err := unix.Fgetxattr(int(f.Fd()), name, nil)
		if err == nil {
			attrs[name] = make([]byte, size)
			_, err = unix.Fgetxattr(int(f.Fd()), name, attrs[name])
		}
		if err != nil && !errors.Is(err, unix.ENODATA) && !errors.Is(err, unix.ENOTSUP) {
			return nil, fmt.Errorf("read %s of %s: %w", name, f.Name(), err)
		}
	}
	return attrs, nil
}

// writeXattrs gives a file the attributes of readXattrs, unless attrs is nil. The file grants no more than mode.
func writeXattrs(f *os.File, attrs map[string][]byte, mode fs.FileMode) error {
	if attrs == nil {
		return nil
	}
	inherited, err := readXattrs(f)
	if inherited[aclXattr] != nil && attrs[aclXattr] == nil {
		err = unix.Fremovexattr(int(f.Fd()), aclXattr)
	}
	for name, value := range attrs {
		if name == aclXattr {
			value = limitACL(value, mode)
		}
		if !bytes.Equal(value, inherited[name]) {
			err = errors.Join(err, unix.Fsetxattr(int(f.Fd()), name, value, 0))
		}
	}
	if err != nil {
		return fmt.Errorf("keep the ACL and the SELinux label: %w", err)
	}
	return nil
}

// limitACL returns an ACL as chmod would leave it, because setting an ACL also sets the mode. See
// include/uapi/linux/posix_acl_xattr.h for the encoding.
func limitACL(acl []byte, mode fs.FileMode) []byte {
	const headerBytes, entryBytes, permOffset, tagMask, tagOther = 4, 8, 2, 0x10, 0x20
	acl = slices.Clone(acl)
	for i := headerBytes; i+entryBytes <= len(acl); i += entryBytes {
		switch acl[i] {
		case tagMask:
			acl[i+permOffset] = byte(mode >> 3 & 7)
		case tagOther:
			acl[i+permOffset] = byte(mode & 7)
		}
	}
	return acl
}
