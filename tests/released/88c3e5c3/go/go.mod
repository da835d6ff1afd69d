module github.com/folkmoot/folkmoot/tests/released/88c3e5c3/go

go 1.23

require github.com/folkmoot/folkmoot/client/go v0.0.0

replace github.com/folkmoot/folkmoot/client/go => ../../../../client/go
