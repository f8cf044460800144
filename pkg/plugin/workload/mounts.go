package workload

import (
	"path"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// This file finds the volume mounts that contain a file. The volume with the CSI socket also shows
// which container of a pod may be the driver.

// SocketMounts returns the mounts of the container that contain the socket with that address.
func SocketMounts(container *corev1.Container, address string) []corev1.VolumeMount {
	return MountsOf(container, strings.TrimPrefix(address, "unix:"))
}

// MountsOf returns the mounts of the container that contain the file.
func MountsOf(container *corev1.Container, file string) []corev1.VolumeMount {
	filePath := comparablePath(file)
	return slices.DeleteFunc(slices.Clone(container.VolumeMounts), func(mount corev1.VolumeMount) bool {
		mountPath := comparablePath("/" + mount.MountPath)
		// A volume at /var hides the link /var/run, so the paths as they are written count too.
		return !strings.HasPrefix(filePath, mountPath) && !strings.HasPrefix(followRunLink(filePath), followRunLink(mountPath))
	})
}

// comparablePath returns a path in a form in which a directory is a prefix of all that it contains.
func comparablePath(name string) string {
	// The final slash keeps /csi from being a prefix of /csi-data.
	return strings.TrimSuffix(path.Clean(name), "/") + "/"
}

// followRunLink resolves /var/run in a result of comparablePath. In most images, it is a link to /run.
func followRunLink(name string) string {
	if rest, isBehindLink := strings.CutPrefix(name, "/var/run/"); isBehindLink {
		return "/run/" + rest
	}
	return name
}

// IsToken reports whether a mount has the token of the service account.
func IsToken(mount corev1.VolumeMount) bool {
	return strings.Contains(mount.MountPath, "/run/secrets")
}

// otherSidecar matches the names and images of containers that may mount the socket too, but that
// provisioning does not depend on.
var otherSidecar = regexp.MustCompile(`attacher|resizer|snapshotter|registrar|liveness|health-monitor|rbac-proxy`)

// mayBeDriver reports whether a container may be the sidecar's driver: it is not a known kind of
// sidecar itself, and it mounts the volume with the socket. socket may be empty if it is unknown.
func mayBeDriver(container, sidecar *corev1.Container, socket string) bool {
	if container.Name == sidecar.Name || otherSidecar.MatchString(container.Name+" "+path.Base(container.Image)) {
		return false
	}

	socketMounts := SocketMounts(sidecar, socket)
	if len(socketMounts) == 0 {
		// Any volume may have the socket, except for that of the token, which all containers mount.
		socketMounts = slices.DeleteFunc(slices.Clone(sidecar.VolumeMounts), IsToken)
	}
	if len(socketMounts) == 0 {
		return true // There is no volume by which to rule the container out.
	}

	for _, mount := range socketMounts {
		if mountsVolume(container, mount.Name) {
			return true
		}
	}
	return false
}

// mountsVolume reports whether the container mounts the pod's volume with that name.
func mountsVolume(container *corev1.Container, volume string) bool {
	return slices.ContainsFunc(container.VolumeMounts, func(mount corev1.VolumeMount) bool {
		return mount.Name == volume
	})
}
