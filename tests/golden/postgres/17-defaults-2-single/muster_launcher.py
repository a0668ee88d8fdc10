import sys

if __name__ == "__main__":
    sys.path.append("/muster")
    from muster_postgres.launcher.main import main
    sys.exit(main())
