module postrider

go 1.24
