package latchkeyv1

// MetadataReserve is the gRPC metadata key with which a Put, Txn or LeaseGrant asks to be executed although a NOSPACE
// alarm is on or a prefix is full. Its value is "true". The server grants that while a bounded reserve above the quota lasts.
const MetadataReserve = "latchkey-reserve"

// ReserveHalf is a second value of MetadataReserve, beside "true". It limits the request to half of a prefix's reserve.
const ReserveHalf = "half"
