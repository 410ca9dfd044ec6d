package oserr

import (
	"syscall"

	"golang.org/x/sys/windows"
)

var equivalents = map[syscall.Errno][]syscall.Errno{
	syscall.EADDRINUSE:    {windows.WSAEADDRINUSE, windows.WSAEACCES}, // the latter if the port is reserved or bound exclusively
	syscall.EADDRNOTAVAIL: {windows.WSAEADDRNOTAVAIL},
	syscall.EAFNOSUPPORT:  {windows.WSAEAFNOSUPPORT},
	syscall.ECONNREFUSED:  {windows.WSAECONNREFUSED, windows.ERROR_CONNECTION_REFUSED},
	syscall.ECONNRESET:    {windows.WSAECONNRESET, windows.ERROR_NETNAME_DELETED},
	syscall.EDQUOT:        {windows.ERROR_DISK_QUOTA_EXCEEDED},
	syscall.EHOSTUNREACH:  {windows.WSAEHOSTUNREACH, windows.ERROR_HOST_UNREACHABLE},
	syscall.ENETUNREACH:   {windows.WSAENETUNREACH, windows.ERROR_NETWORK_UNREACHABLE},
	syscall.ENOSPC:        {windows.ERROR_DISK_FULL, windows.ERROR_HANDLE_DISK_FULL},
	syscall.EPIPE:         {windows.WSAECONNABORTED, windows.ERROR_BROKEN_PIPE},
	syscall.EROFS:         {windows.ERROR_WRITE_PROTECT},
}
