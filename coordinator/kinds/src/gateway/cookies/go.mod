module muster.invalid/cookies

go 1.22
