package durable

// Space returns the available and the total bytes of the file system that contains dir, or zeros if they are unknown.
func Space(dir string) (free, size int64) {
	if free, size := simulatedSpace(dir); size > 0 {
		return free, size
	}
	return space(dir)
}
