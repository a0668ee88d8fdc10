# The probe that lifts a restriction, with the program that restrict.sh has left. Arguments: its directory, and Python.
[ ! -e "$1/restriction.py" ] || exec "$2" -EsB "$1/restriction.py" lift
cat "$1/lifted" 2>/dev/null
exit 1
