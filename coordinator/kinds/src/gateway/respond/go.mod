module muster.invalid/respond

go 1.22
