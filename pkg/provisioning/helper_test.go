package provisioning

import (
	storagev1 "k8s.io/api/storage/v1"
)

const driverName = "driver.example.com"

func allCapabilities() Capabilities {
	return Capabilities{ControllerService: true, CreateDeleteVolume: true, Snapshot: true, Clone: true, Modify: true, PublishUnpublish: true, SingleNodeMultiWriter: true}
}

func vac(name string, parameters map[string]string) *storagev1.VolumeAttributesClass {
	return &storagev1.VolumeAttributesClass{Name: name, DriverName: driverName, Parameters: parameters}
}
