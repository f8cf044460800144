package query

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/driver"
)

// This file connects a command to the CSI driver, whose socket can normally be reached only from
// inside the sidecar's pod.

// driverTimeout is how long a command waits for the driver.
const driverTimeout = 5 * time.Second

// HasSocket reports whether the driver's socket is expected where the command runs. On a workstation
// it is not, even if the user has pasted the sidecar's --csi-address.
func (o *Base) HasSocket() bool {
	path := strings.TrimPrefix(o.Connection.CSIAddress, "unix://")
	if o.IsSet("csi-address") {
		// The directory is enough, because a driver that has exited may have removed its socket.
		path = filepath.Dir(path)
	}

	_, err := os.Stat(path)
	return o.BesideSidecar || err == nil
}

// ConnectDriver returns the identity of the driver and a connection to it, which the caller must
// close. With --driver, the identity comes from the flags, and the connection is nil.
func (o *Base) ConnectDriver(ctx context.Context) (identity driver.Identity, connection *driver.Driver, err error) {
	if o.Driver != "" {
		identity, err = IdentityOf(o.Driver, o.capabilities)
		return identity, nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, driverTimeout)
	defer cancel()
	connection, err = driver.Connect(ctx, o.DriverConfig())
	if err != nil {
		return driver.Identity{}, nil, o.withConnectionAdvice(err)
	}
	return connection.Identity(), connection, nil
}

// withConnectionAdvice adds to the error of connecting to the driver what the user can do about it.
// That depends on where the command runs, and on which flags it has to replace the connection.
func (o *Base) withConnectionAdvice(err error) error {
	switch {
	case o.BesideSidecar:
		return fmt.Errorf("%w; read the log of the driver's container", err)
	case o.Own.Lookup("capabilities") != nil:
		return fmt.Errorf("%w; where the driver's socket cannot be reached, specify --driver and --capabilities", err)
	case o.Own.Lookup("driver") != nil:
		return fmt.Errorf("%w; where the driver's socket cannot be reached, specify --driver", err)
	}
	return fmt.Errorf("%w; %s needs the driver's socket: run it in the sidecar's pod", err, o.Name)
}
