module github.com/folkmoot/folkmoot/client/go

go 1.27
