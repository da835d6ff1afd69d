module github.com/folkmoot/folkmoot/tests/conformance/adapters/go

go 1.27

require github.com/folkmoot/folkmoot/client/go v0.0.0

replace github.com/folkmoot/folkmoot/client/go => ../../../../client/go
