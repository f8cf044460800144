package locate

// RunsOurs reports whether this program is seen to serve the driver. Only a Lease that it holds shows that: an image may
// have any name.
func (l Leadership) RunsOurs() bool { return l.Holder != "" && !l.RunsOriginal() }
